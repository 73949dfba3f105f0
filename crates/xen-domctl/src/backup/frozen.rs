//! Gives a backup a consistent state of a domain's volumes to read: snapshots if the domain runs, and else the volumes
//! themselves.
//!
//! There are two steps. [`Held`] has chosen and activated the volumes, and keeps a stopped domain from starting.
//! [`Frozen`] has taken the snapshots, and reads from them.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use backup_store::contents::{Chain, Contents};
use backup_store::restic::is_readable;
use backup_store::settings::Settings;
use backup_store::{PIECE, WATCH_INTERVAL};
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
const HOOK_TIMEOUT: Duration = Duration::from_secs(600);
/// The kernel cuts each write to a snapshot's origin into chunks, by default of 4 KiB. But a scattered write takes a whole one
/// in the store. fivenines-speed(7) has both sides.
const SNAPSHOT_CHUNK: &str = "16k";

/// A domain that is ready for its backup: the volumes to read are active on this host.
pub struct Held {
    pub plan: Plan,
    /// The table of contents of the new backup.
    pub contents: Contents,
    /// Keeps a stopped domain from starting on this host.
    _guard: Option<Guard>,
}

impl Held {
    /// Plans the backup and activates its volumes. `work` must have the lock of the backup.
    pub fn new(work: &Work<'_>, Order { name, file, .. }: Order<'_>, settings: &Settings) -> anyhow::Result<Self> {
        let mut plan = plan(work.context, name, file)?;
        let mut guard = None;
        if !plan.is_running {
            let (taken, checked) = hold_stopped(work.context, name, file)?;
            guard = Some(taken);
            plan = checked;
        }
        if let Some(volume) = plan.unfinished.first() {
            bail!(No(format!("{name}: a rollback or restore of {volume} is unfinished: repeat that command")));
        }
        if !plan.shared.is_empty() {
            log(format_args!("not in the backup, because it is read-only or shared: {}", plan.shared.join(" ")));
        }

        let is_left_out =
            |part: &mut Part| part.saved.copies.iter().any(|it| settings.lists("LEAVE_OUT", &it.to_string()));
        let left_out: Vec<_> = plan.parts.extract_if(.., is_left_out).map(|part| part.saved).collect();
        for saved in &left_out {
            log(format_args!("not in the backup, because of LEAVE_OUT: {}", saved.source_volume()));
        }
        ensure!(
            !plan.parts.is_empty(),
            "{name}: the setting LEAVE_OUT leaves no volume to back up: name the domain in SKIP instead"
        );

        for volume in &plan.inactive {
            work.activate(volume)?;
        }
        if plan.has_leftovers {
            lock::remove_leftovers(work.context, name)?;
        }

        let file = plan.file.clone();
        let volumes = plan.parts.iter().map(|part| part.saved.clone()).collect();
        let chain = Some(Chain { ids: plan.parts.iter().map(|part| part.id.clone()).collect(), ..Chain::default() });
        let contents = Contents { name: name.into(), time: now(), file, volumes, left_out, chain };
        Ok(Self { plan, contents, _guard: guard })
    }

    /// Takes the snapshots if the domain runs, and opens the devices that the backup reads.
    pub fn freeze<'a>(
        &'a self,
        work: &'a Work<'a>,
        order: Order<'_>,
        settings: &Settings,
    ) -> anyhow::Result<Frozen<'a>> {
        let name = order.name;
        let rate = settings.mebibytes("RATE")?;
        let sources: Vec<Volume> = if self.plan.is_running {
            self.take_snapshots(work, order, settings)?
        } else {
            self.contents.volumes.iter().map(|saved| saved.source_volume().clone()).collect()
        };

        // A copy may have failed after the plan was made and before its snapshot.
        for half in self.plan.parts.iter().filter_map(|part| part.half.as_ref()) {
            let entry = Entry::get(&mut work.context.cluster()?.client, name).map_err(anyhow::Error::msg)?;
            let present = entry.as_ref().and_then(|entry| entry.record.copy(&half.id));
            let is_same = present.is_some_and(|copy| copy.is_in_sync() && copy.since == half.since);
            ensure!(is_same, "{name}: a copy of its data has just become stale: try again");
        }

        let disks = sources.iter().map(work::open_to_read).collect::<anyhow::Result<_>>()?;
        Ok(Frozen { work, held: self, disks, rate, next: Instant::now().into(), piece: Aligned::new(0, PIECE).into() })
    }

    /// Takes the snapshots between the two runs of the administrator's hook, and returns them.
    fn take_snapshots(&self, work: &Work<'_>, order: Order<'_>, settings: &Settings) -> anyhow::Result<Vec<Volume>> {
        let name = order.name;
        let default_size = settings.mebibytes("SNAPSHOT_SIZE")?;
        let snapshots = self.plan_snapshots(order.snapshot_size.or(default_size))?;
        let hook = settings.get("HOOK");
        if let Some(hook) = &hook {
            work.undo.later(Step::HookAfter(hook.clone(), name.into()))?;
            run_hook(hook, "before", name, Some(work))?;
        }

        let taken = work.undo.after(Step::RemoveTagged(lock::tag(name)), || at_one_moment(work, name, &snapshots));
        let hooked = match hook {
            Some(hook) => work.undo.now(&Step::HookAfter(hook, name.into())),
            None => Ok(()),
        };
        taken.and(hooked)?;
        Ok(snapshots.into_iter().map(|snapshot| Volume { lv: snapshot.lv, ..snapshot.origin }).collect())
    }

    /// Chooses the size and the disks of each snapshot. Refuses before the guest is paused if they do not fit.
    fn plan_snapshots(&self, size: Option<u64>) -> anyhow::Result<Vec<Snapshot>> {
        let name = &self.contents.name;
        let mut needed_by_group = BTreeMap::<String, u64>::new();
        let mut snapshots = Vec::new();
        for Part { saved, snapshot, .. } in &self.plan.parts {
            let origin = saved.source_volume().clone();
            let size = size.unwrap_or(((saved.bytes / 10) >> 20).max(16));
            let needed = needed_by_group.entry(origin.vg.clone()).or_default();
            // lvcreate makes no snapshot much larger than its origin.
            *needed += size.min(saved.bytes >> 20);

            let disks = self.plan.disks.iter().filter(|disk| disk.vg_name == origin.vg && disk.free() > 0);
            let free = disks.clone().map(Pv::free).sum::<u64>() >> 20;
            ensure!(
                *needed <= free,
                "{name}: its snapshots need {needed} MiB, and the volume group {} has {free} MiB free: lower --snapshot-size",
                origin.vg
            );

            // The guest's writes wait for the snapshot's disk. So another host's disk is used only if there is no room here.
            let local = disks.filter(|disk| disk.pv_host.is_empty());
            let fits_here = *needed <= local.clone().map(Pv::free).sum::<u64>() >> 20;
            let local_disks = if fits_here { local.map(|disk| disk.pv_name.clone()).collect() } else { Vec::new() };
            snapshots.push(Snapshot { origin, lv: snapshot.clone(), size, local_disks });
        }
        Ok(snapshots)
    }
}

/// An LVM snapshot that is to be taken.
struct Snapshot {
    origin: Volume,
    lv: String,
    /// In MiB.
    size: u64,
    /// The disks to try first. Empty: lvcreate chooses.
    local_disks: Vec<String>,
}

impl Snapshot {
    fn take(&self, work: &Work<'_>, name: &str) -> anyhow::Result<()> {
        let size = format!("{}m", self.size);
        let tag = lock::tag(name);
        let options = [
            "-q",
            "-s",
            "-c",
            SNAPSHOT_CHUNK,
            "-L",
            &size,
            "--addtag",
            &tag,
            "--addtag",
            "vg-tool.transient",
            "-n",
            &self.lv,
        ];
        let create_on = |disks: &[String]| {
            work.context.vg_tool.change("lvcreate", &options, &[&[self.origin.to_string()], disks].concat())
        };
        match create_on(&self.local_disks) {
            Err(_) if !self.local_disks.is_empty() => create_on(&[]),
            created => created,
        }
    }
}

/// Pauses the guest only if it has several volumes, because a single snapshot is atomic. The requests that a paused guest
/// has in flight are not acknowledged yet, so it does not matter which of them reach a snapshot.
fn at_one_moment(work: &Work<'_>, name: &str, snapshots: &[Snapshot]) -> anyhow::Result<()> {
    let take = || snapshots.iter().try_for_each(|snapshot| snapshot.take(work, name));
    if snapshots.len() == 1 {
        return take();
    }

    let context = work.context;
    let unpause = Step::Unpause(name.into());
    let running = context.running(name)?;
    if !running.row.is_paused() {
        work.undo.after(unpause.clone(), || pause::pause_domain(context, &running))?;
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
    let mut group = Group::start(command.stdin(Stdio::null()).stdout(std::io::stderr()))?;
    let began = Instant::now();
    let kill = Step::KillGroup(group.leader.id());
    if let Some(work) = work {
        work.undo.later(kill.clone())?;
    }

    while !is_readable(&group, WATCH_INTERVAL)? {
        if began.elapsed() > HOOK_TIMEOUT || work.is_some_and(|work| work.check().is_err()) {
            group.signal(Signal::SIGKILL);
        }
    }
    if let Some(work) = work {
        work.undo.keep(|step| *step == kill);
    }

    let status = group.leader.wait()?;
    ensure!(status.success(), "{name}: HOOK {when}: {status}");
    Ok(())
}

/// The open devices of a backup. Their data does not change while it is read.
pub struct Frozen<'a> {
    pub work: &'a Work<'a>,
    pub held: &'a Held,
    disks: Vec<Disk>,
    /// In MiB a second.
    rate: Option<u64>,
    /// When the rate allows the next read.
    next: Cell<Instant>,
    /// The buffer for all reads. A new one for each piece would cost more time than its hash.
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
        let saved = &self.held.contents.volumes[volume];
        work::show_progress(saved.source_volume(), offset, saved.bytes);
        let hint = if self.held.plan.is_running {
            " (if its snapshot has run full, give a larger --snapshot-size)"
        } else {
            ""
        };
        let mut piece = RefMut::map(self.piece.borrow_mut(), |piece| &mut piece[..length]);
        self.disks[volume]
            .read_aligned(offset, &mut piece)
            .with_context(|| format!("{}: cannot be read{hint}", saved.source_volume()))?;
        Ok(piece)
    }
}
