//! A domain's volumes as they are at one moment: snapshots if it runs, and else the volumes themselves.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use backup_store::contents::{Chain, Contents, Saved};
use backup_store::restic::is_readable;
use backup_store::settings::Settings;
use backup_store::{PIECE, TICK};
use nines_cli::{No, log, now};
use nines_proto::records::Volume;
use nines_proto::records::copies::Entry;
use nines_sys::blk::{Aligned, Disk};
use nines_sys::group::Group;
use nix::sys::signal::Signal;
use xen_host::notes::Guard;

use super::plan::{Part, Plan};
use super::survey::{hold_stopped, plan};
use super::undo::Step;
use super::work::{self, Work};
use super::{Order, lock};
use crate::making::hosts::Pv;
use crate::pause;

/// How long the administrator's hook may take.
const HOOK: Duration = Duration::from_secs(600);
/// The kernel cuts each write to a snapshot's origin into chunks, by default of 4 KiB. But a scattered write takes a whole one
/// in the store. fivenines-speed(7) has both sides.
const CHUNK: &str = "16k";

/// A domain whose volumes are active here.
pub struct Held {
    pub plan: Plan,
    pub contents: Contents,
    _guard: Option<Guard>,
}

impl Held {
    /// `work` must have the lock of the backup.
    pub fn new(work: &Work<'_>, Order { name, file, .. }: Order<'_>, settings: &Settings) -> anyhow::Result<Self> {
        let (guard, mut plan) = match plan(work.context, name, file)? {
            plan if plan.is_running => (None, plan),
            _ => hold_stopped(work.context, name, file).map(|(guard, plan)| (Some(guard), plan))?,
        };
        if let Some(volume) = plan.unfinished.first() {
            bail!(No(format!("{name}: a rollback or restore of {volume} is unfinished: repeat that command")));
        }
        if !plan.shared.is_empty() {
            log(format_args!("not in the backup, because it is read-only or shared: {}", plan.shared.join(" ")));
        }
        let is_left_out =
            |part: &mut Part| part.saved.copies.iter().any(|it| settings.lists("LEAVE_OUT", &it.to_string()));
        let left_out = Vec::from_iter(plan.parts.extract_if(.., is_left_out).map(|part| part.saved));
        left_out
            .iter()
            .for_each(|saved| log(format_args!("not in the backup, because of LEAVE_OUT: {}", saved.copies[0])));
        ensure!(
            !plan.parts.is_empty(),
            "{name}: the setting LEAVE_OUT leaves no volume to back up: name the domain in SKIP instead"
        );
        plan.inactive.iter().try_for_each(|volume| work.activate(volume))?;
        if plan.has_leftovers {
            lock::remove_leftovers(work.context, name)?;
        }
        let (file, volumes) = (plan.file.clone(), plan.parts.iter().map(|part| part.saved.clone()).collect());
        let chain = Some(Chain { ids: plan.parts.iter().map(|part| part.id.clone()).collect(), ..Chain::default() });
        let contents = Contents { name: name.into(), time: now(), file, volumes, left_out, chain };
        Ok(Self { plan, contents, _guard: guard })
    }

    pub fn freeze<'a>(
        &'a self,
        work: &'a Work<'a>,
        order: Order<'_>,
        settings: &Settings,
    ) -> anyhow::Result<Frozen<'a>> {
        let (name, rate) = (order.name, settings.mebibytes("RATE")?);
        let mut sources = Vec::from_iter(self.contents.volumes.iter().map(|saved| saved.copies[0].clone()));
        if self.plan.is_running {
            let commands = self.snapshots(order.snapshot_size.or(settings.mebibytes("SNAPSHOT_SIZE")?))?;
            let hook = settings.get("HOOK");
            if let Some(hook) = &hook {
                work.undo.later(Step::HookAfter(hook.clone(), name.into()))?;
                run_hook(hook, "before", name, Some(work))?;
            }
            let taken = work.undo.after(Step::RemoveTagged(lock::tag(name)), || at_one_moment(work, name, &commands));
            taken.and(hook.map_or(Ok(()), |hook| work.undo.now(&Step::HookAfter(hook, name.into()))))?;
            sources = commands.into_iter().map(|it| Volume { lv: it.lv, ..it.origin }).collect();
        }
        // A copy may have failed after the plan was made and before its snapshot.
        for half in self.plan.parts.iter().filter_map(|part| part.half.as_ref()) {
            let entry = Entry::get(&mut work.context.cluster()?.client, name).map_err(anyhow::Error::msg)?;
            let is_same = entry
                .is_some_and(|it| it.record.copy(&half.id).is_some_and(|it| it.is_in_sync() && it.since == half.since));
            ensure!(is_same, "{name}: a copy of its data has just become stale: try again");
        }
        let disks = sources.iter().map(|volume| work::open(volume, false)).collect::<anyhow::Result<_>>()?;
        Ok(Frozen { work, held: self, disks, rate, next: Instant::now().into(), piece: Aligned::new(0, PIECE).into() })
    }

    /// The commands for the snapshots. Refuses before the guest is paused if they do not fit.
    fn snapshots(&self, size: Option<u64>) -> anyhow::Result<Vec<Snapshot>> {
        let (name, mut needed) = (&self.contents.name, BTreeMap::<_, u64>::new());
        let snapshot = |Part { saved, snapshot, .. }: &Part| {
            let (origin, size) = (saved.copies[0].clone(), size.unwrap_or(((saved.bytes / 10) >> 20).max(16)));
            let needed = needed.entry(origin.vg.clone()).or_default();
            // lvcreate makes no snapshot much larger than its origin.
            *needed += size.min(saved.bytes >> 20);
            let disks = || self.plan.disks.iter().filter(|disk| disk.vg_name == origin.vg && disk.free() > 0);
            let free = disks().map(Pv::free).sum::<u64>() >> 20;
            ensure!(
                *needed <= free,
                "{name}: its snapshots need {needed} MiB, and the volume group {} has {free} MiB free: lower --snapshot-size",
                origin.vg
            );
            // The guest's writes wait for the snapshot's disk. So another host's disk is used only if there is no room here.
            let near = || disks().filter(|disk| disk.pv_host.is_empty());
            let fits = *needed <= near().map(Pv::free).sum::<u64>() >> 20;
            let near = near().filter(|_| fits).map(|disk| disk.pv_name.clone()).collect();
            Ok(Snapshot { origin, lv: snapshot.clone(), size, near })
        };
        self.plan.parts.iter().map(snapshot).collect()
    }
}

struct Snapshot {
    origin: Volume,
    lv: String,
    /// In MiB.
    size: u64,
    near: Vec<String>,
}

impl Snapshot {
    fn take(&self, work: &Work<'_>, name: &str) -> anyhow::Result<()> {
        let (size, tag) = (format!("{}m", self.size), lock::tag(name));
        let options =
            ["-q", "-s", "-c", CHUNK, "-L", &size, "--addtag", &tag, "--addtag", "vg-tool.transient", "-n", &self.lv];
        let on = |disks: &[String]| {
            work.context.vg_tool.change("lvcreate", &options, &[&[self.origin.to_string()], disks].concat())
        };
        on(&self.near).or_else(|error| if self.near.is_empty() { Err(error) } else { on(&[]) })
    }
}

/// Pauses the guest only if it has several volumes, because a single snapshot is atomic. The requests that a paused guest
/// has in flight are not acknowledged yet, so it does not matter which of them reach a snapshot.
fn at_one_moment(work: &Work<'_>, name: &str, snapshots: &[Snapshot]) -> anyhow::Result<()> {
    let take = || snapshots.iter().try_for_each(|snapshot| snapshot.take(work, name));
    if snapshots.len() == 1 {
        return take();
    }
    let (context, unpause) = (work.context, Step::Unpause(name.into()));
    let running = context.running(name)?;
    if !running.row.is_paused() {
        work.undo.after(unpause.clone(), || pause::hold(context, &running))?;
    }
    let rows = take().and_then(|()| context.xl.find(&running.identity));
    if !running.row.is_paused() {
        pause::resume(context, &running.run, &running.identity)?;
        work.undo.keep(|step| *step == unpause);
    }
    let is_paused = rows?.iter().all(|row| row.is_paused());
    ensure!(is_paused, "{name}: did not stay paused, so the snapshots are not of one moment: try again");
    Ok(())
}

/// Runs `HOOK before|after NAME`. The command is in the environment, because it may contain a secret. With
/// `work` it ends when that does.
pub fn run_hook(hook: &str, when: &str, name: &str, work: Option<&Work<'_>>) -> anyhow::Result<()> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", r#"eval "$HOOK" '"$@"'"#, "HOOK", when, name]).env("HOOK", hook);
    let (mut group, began) = (Group::start(command.stdin(Stdio::null()).stdout(std::io::stderr()))?, Instant::now());
    let kill = Step::KillGroup(group.leader.id());
    work.map(|work| work.undo.later(kill.clone())).transpose()?;
    while !is_readable(&group, TICK)? {
        if began.elapsed() > HOOK || work.is_some_and(|work| work.check().is_err()) {
            group.signal(Signal::SIGKILL);
        }
    }
    work.inspect(|work| work.undo.keep(|step| *step == kill));
    let status = group.leader.wait()?;
    ensure!(status.success(), "{name}: HOOK {when}: {status}");
    Ok(())
}

pub struct Frozen<'a> {
    pub work: &'a Work<'a>,
    pub held: &'a Held,
    disks: Vec<Disk>,
    /// In MiB a second.
    rate: Option<u64>,
    /// When the rate allows the next read.
    next: Cell<Instant>,
    /// New memory for each piece would cost more than its hash.
    piece: RefCell<Aligned>,
}

impl Frozen<'_> {
    /// Reads a piece of the volume with this index. Drop it before the next read.
    pub fn read(&self, volume: usize, offset: u64, length: usize) -> anyhow::Result<RefMut<'_, [u8]>> {
        self.work.check()?;
        if let Some(rate) = self.rate {
            std::thread::sleep(self.next.get().saturating_duration_since(Instant::now()));
            self.next.set(Instant::now() + Duration::from_nanos(1_000_000_000 / rate));
        }
        let Saved { copies, bytes, .. } = &self.held.contents.volumes[volume];
        work::show(&copies[0], offset, *bytes);
        let hint = if self.held.plan.is_running {
            " (if its snapshot has run full, give a larger --snapshot-size)"
        } else {
            ""
        };
        let mut piece = RefMut::map(self.piece.borrow_mut(), |piece| &mut piece[..length]);
        self.disks[volume]
            .read_aligned(offset, &mut piece)
            .with_context(|| format!("{}: cannot be read{hint}", copies[0]))?;
        Ok(piece)
    }
}
