//! Backs a domain up into a restic repository. Each MiB of a volume, called a piece, is hashed first. Then the pieces
//! are shown to restic as files in a FUSE mount, named by their hashes. restic reads only the files that the guest's
//! last backup does not have.

use std::collections::VecDeque;
use std::os::fd::AsFd;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use anyhow::Context as _;
use backup_store::catalog::{Catalog, Owner, Stored};
use backup_store::contents::{Chain, Contents};
use backup_store::pieces::{INDEX, Index, matches, unhashed};
use backup_store::restic::{Failed, Job, Restic};
use backup_store::settings::Settings;
use backup_store::view::{self, Wanted};
use backup_store::{WATCH_INTERVAL, length_at, offset_of, spans};
use nines_cli::{No, log, now, with_wait_notice};
use nines_proto::records::{Backup, Suspect, keys};
use replica::changes::Map;
use xen_host::notes::RunDir;

use super::changed::{self, Sample, TURNS, Tracker, Unexplained};
use super::frozen::{Frozen, Held};
use super::legs::WholeMirror;
use super::lock::{self, Lock, Purpose};
use super::rot::Rot;
use super::undo::Step;
use super::work::Work;
use super::{Order, nightly, random_id, records};
use crate::cluster::Cluster;

/// restic reads a few files at a time, each in several parts. This many pieces are kept for that.
const CACHED_PIECES: usize = 16;
/// How long another host may prune or verify the repository while a backup or a restore waits.
const REPOSITORY_LOCK_TIMEOUT: Duration = Duration::from_secs(86_400);

pub(super) fn back_up(work: &Work<'_>, order: Order<'_>) -> anyhow::Result<()> {
    let context = work.context;
    let name = order.name;
    let watch = || work.check();
    let settings = read_settings(name)?;
    let restic = Restic::new(&settings, &watch)?;
    let mut cluster = lock_repository(work, Purpose::Backup)?;
    // The care of the repository may have taken the rest of the night.
    if order.night.is_some() && !Settings::read("")?.is_in_window()? {
        return Ok(());
    }
    // No guest is paused for a backup that cannot work.
    view::device()?;

    let locked = Lock::take(work, name, order.night.is_some());
    if let Some(night) = order.night {
        // Another host may be making this backup, or may have made it meanwhile.
        let is_busy = locked.as_ref().is_err_and(anyhow::Error::is::<No>);
        if is_busy || !nightly::due(&mut cluster, night)?.iter().any(|due| due == name) {
            return Ok(());
        }
    }
    locked?;

    let mut catalog = Catalog::read(&restic)?;
    let held = Held::new(work, order, &settings)?;
    let owner = records::owner(context)?;
    let record = records::identify(context, name, &held.plan.ids)?;
    catalog.last_serial = catalog.last_serial.max(record.restic.map_or(0, |last| last.serial));
    let guest = record.guest.clone();
    // The guest's last backup is the base of this one, if its index can be read.
    let newest = catalog.of_guest(&guest).next_back();
    let former = newest.and_then(|newest| index_of(&restic, newest));
    let parent = if former.is_some() { newest } else { None };

    let mark = random_id()?;
    let trackers: Vec<_> =
        held.plan.parts.iter().map(|part| Tracker::start(&mut cluster.client, part, &mark)).collect();
    let frozen = held.freeze(work, order, &settings)?;
    let mut run = Run { work, restic: &restic, frozen: &frozen, catalog: &catalog, parent, owner, record, order, mark };
    run.save(&mut cluster, former.unwrap_or_default(), &trackers)?;

    for tracker in trackers.into_iter().flatten() {
        tracker.commit(&mut cluster.client);
    }
    records::note_backup(context, name, held.contents.time, Some(catalog.next_serial()), order.night.is_some());
    Ok(())
}

/// If the environment names a repository, a mistake in the file is only logged.
fn read_settings(name: &str) -> anyhow::Result<Settings> {
    match Settings::read(name) {
        Err(error) if Settings::of_environment().has_repository() => {
            log(format_args!("{error:#}"));
            Ok(Settings::of_environment())
        }
        read => read,
    }
}

/// Waits until no host prunes or verifies the repository. The returned connection keeps them from beginning.
pub fn lock_repository(work: &Work<'_>, purpose: Purpose) -> anyhow::Result<Cluster> {
    let mut cluster = work.context.cluster()?;
    if !cluster.client.status()?.quorate {
        return Ok(cluster);
    }
    let wait = || lock::repository(work, purpose, REPOSITORY_LOCK_TIMEOUT);
    with_wait_notice(|| "the host that prunes or verifies the repository".into(), wait)?
        .context("the repository stays locked")
}

/// The table of contents and the hashes of the backup `parent`. `None`: they cannot be read, which is logged.
fn index_of(restic: &Restic<'_>, parent: &Stored) -> Option<Index> {
    let read = restic.dump(&parent.id, INDEX).and_then(|mut job| Index::read(&mut job));
    if let Err(error) = &read {
        log(format_args!(
            "reading all data, because the index of the last backup cannot be read: {}: {error:#}",
            parent.label()
        ));
    }
    read.ok()
}

/// One backup, after its snapshots are taken.
struct Run<'a> {
    work: &'a Work<'a>,
    restic: &'a Restic<'a>,
    frozen: &'a Frozen<'a>,
    catalog: &'a Catalog,
    /// The guest's last backup.
    parent: Option<&'a Stored>,
    owner: Owner,
    /// The cluster's record of this guest's backups.
    record: Backup,
    order: Order<'a>,
    /// A random name for the moment of this backup.
    mark: String,
}

impl Run<'_> {
    /// Stores the backup. If a map of changes proves wrong, tries again and reads everything. `former` is the index of
    /// the last backup.
    fn save(&mut self, cluster: &mut Cluster, former: Index, trackers: &[Option<Tracker>]) -> anyhow::Result<()> {
        let chain = former.contents.chain.clone().unwrap_or_default();
        let last = self.parent.map_or(0, Stored::serial);
        // The run that found a wrong map may have been interrupted.
        let is_trusted = chain.rotten.is_empty() && self.record.suspect.is_none_or(|suspect| suspect.last != last);
        let maps: Vec<_> = trackers.iter().map(|it| it.as_ref()?.since(&chain.mark)).collect();

        let mut stored = self.hash_and_store(cluster, former, &maps, is_trusted);
        if let Err(error) = &stored
            && error.is::<Unexplained>()
            && is_trusted
            && maps.iter().any(Option::is_some)
        {
            log(format_args!(
                "{error}: all data is read again, and the backups since the last full read are marked as suspect"
            ));
            self.record.suspect = Some(Suspect { first: chain.whole.saturating_add(1), last, time: now() });
            self.note_suspect(cluster)?;
            let former = self.parent.and_then(|parent| index_of(self.restic, parent)).unwrap_or_default();
            stored = self.hash_and_store(cluster, former, &maps, false);
        }

        match stored {
            // md may answer from either leg, and legs can differ where the guest has no data.
            Err(error) if error.is::<Unexplained>() => {
                log(format_args!("{error}: all data goes to restic, without checksums"));
                let contents = self.frozen.held.contents.clone();
                let name = unhashed(self.catalog.next_serial());
                let hashes = contents.volumes.iter().map(|saved| vec![name; spans(saved.bytes).count()]).collect();
                self.store(Index { contents, hashes })
            }
            stored => stored,
        }
    }

    fn note_suspect(&self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let note = |it: &mut Backup| it.suspect = self.record.suspect;
        records::change(cluster, &keys::backup(self.order.name), note).map(drop)
    }

    /// Unless the `maps` are trusted, everything is read.
    fn hash_and_store(
        &mut self,
        cluster: &mut Cluster,
        mut former: Index,
        maps: &[Option<Map>],
        is_trusted: bool,
    ) -> anyhow::Result<()> {
        let Held { plan, contents, .. } = self.frozen.held;
        let last = former.contents.chain.unwrap_or_default();
        let serial = self.catalog.next_serial();
        let turn = last.turn.wrapping_add(1) % TURNS;
        let whole = if is_trusted && maps.iter().any(Option::is_some) { last.whole } else { serial };
        let sample = if is_trusted { Sample::Turn(turn) } else { Sample::All };

        let mut hashes = Vec::new();
        let mut new = 0;
        let mut rot = Rot::after(last.rotten);
        for (volume, part) in plan.parts.iter().enumerate() {
            let known = last.ids.iter().zip(&mut former.hashes).find(|(id, _)| **id == part.id);
            let mut own = known.map(|(_, hashes)| std::mem::take(hashes)).unwrap_or_default();
            let map = if own.is_empty() { None } else { maps.get(volume).and_then(Option::as_ref) };
            new += changed::update(self.frozen, volume, &mut own, map, sample, &mut rot)?;
            hashes.push(own);
        }
        if let Some(room) = self.restic.room().map(|room| room >> 20).filter(|room| *room < new) {
            log(format_args!(
                "{}: has {new} new MiB before compression, and the repository has room for {room} MiB",
                contents.name
            ));
        }

        let has_rot = !rot.found.is_empty();
        let chain = Some(Chain { mark: self.mark.clone(), ids: contents.ids().into(), turn, whole, rotten: rot.found });
        // The guest sees other bytes than this backup has, and only a person can say which are right.
        if has_rot {
            self.record.suspect = Some(Suspect { first: last.whole.saturating_add(1), last: serial, time: now() });
        }
        self.store(Index { contents: Contents { chain, ..contents.clone() }, hashes })?;
        if has_rot && let Err(error) = self.note_suspect(cluster) {
            log(format_args!("{}: the cluster has no record that this backup is suspect: {error:#}", contents.name));
        }
        Ok(())
    }

    /// restic also doubts its snapshot if it had to store lost pieces again. A second run on top of that one settles it.
    fn store(&self, index: Index) -> anyhow::Result<()> {
        let index = Arc::new(index);
        let serial = self.catalog.next_serial();
        let stored = self.show_to_restic(&index, self.parent);
        if !stored.as_ref().is_err_and(|error| error.downcast_ref().is_some_and(|failed: &Failed| failed.is_partial)) {
            return stored;
        }

        let first = self.snapshots_with(serial)?;
        let stored = self.show_to_restic(&index, first.last());
        let partials = if stored.is_ok() { first } else { self.snapshots_with(serial)? };
        for partial in partials {
            if self.restic.run(&["forget", &partial.id]).is_err() {
                log(format_args!(
                    "the backup {} may not be whole; remove it with: restic forget {:.8}",
                    partial.label(),
                    partial.id
                ));
            }
        }
        stored
    }

    /// The guest's snapshots that have this serial number.
    fn snapshots_with(&self, serial: u32) -> anyhow::Result<Vec<Stored>> {
        let catalog = Catalog::read(self.restic)?;
        Ok(catalog.of_guest(&self.record.guest).filter(|stored| stored.serial() == serial).cloned().collect())
    }

    fn show_to_restic(&self, index: &Arc<Index>, parent: Option<&Stored>) -> anyhow::Result<()> {
        let undo = &self.work.undo;
        let name = self.order.name;
        let guest = &self.record.guest;
        let device = view::device()?;
        let folder = RunDir::open()?.hidden("backups").join(format!("{name}.{guest}"));
        // If this process is killed, restic must be dead before its reads fail.
        undo.hold(&[device.as_fd()])?;
        undo.later(Step::Unmount(folder.clone()))?;
        let reads = view::mount(device, &folder, Arc::clone(index), self.catalog.next_serial())
            .context("cannot mount the FUSE file system from which restic reads the volumes")?;

        let mut command = self.restic.command(&self.catalog.arguments(&self.owner, self.order.night.is_some()));
        command.arg("--tag").arg(self.catalog.tags(name, guest, self.record.suspect.map(|it| it.first..=it.last)));
        command.arg(parent.map_or_else(|| "--force".into(), |parent| format!("--parent={}", parent.id)));
        let mut job =
            self.restic.start(command.args(["--ignore-inode", "."]).current_dir(&folder).stdout(Stdio::null()))?;
        let kill = Step::KillGroup(job.id());
        undo.later(kill.clone())?;

        // A read that has failed stays unanswered until restic is dead, or restic would save a snapshot without it.
        let mut unanswered = None;
        let served = self.serve(index, &mut job, &reads, &mut unanswered);
        job.stop();
        undo.keep(|step| *step == kill);
        let unmounted = undo.now(&Step::Unmount(folder));
        served.and(unmounted)
    }

    /// Answers restic's reads until it ends. After an error, `unanswered` may have the read that has failed.
    fn serve(
        &self,
        index: &Index,
        job: &mut Job<'_>,
        reads: &Receiver<Wanted>,
        unanswered: &mut Option<Wanted>,
    ) -> anyhow::Result<()> {
        let mut cache: VecDeque<((usize, usize), Vec<u8>)> = VecDeque::new();
        while !job.is_done()? {
            let Ok(wanted) = reads.recv_timeout(WATCH_INTERVAL) else { continue };
            let place = (wanted.volume, wanted.number);
            if let Some((_, piece)) = cache.iter().find(|(cached, _)| *cached == place) {
                wanted.answer(piece);
                continue;
            }

            // The oldest piece gives its memory to the new one.
            let oldest = if cache.len() == CACHED_PIECES { cache.pop_back() } else { None };
            let (_, mut piece) = oldest.unwrap_or_default();
            if let Err(error) = self.read(index, place, &mut piece) {
                *unanswered = Some(wanted);
                return Err(error);
            }
            wanted.answer(&piece);
            cache.push_front((place, piece));
        }
        Ok(())
    }

    /// restic also asks for unchanged pieces, if the repository has lost them.
    fn read(&self, index: &Index, (volume, number): (usize, usize), into: &mut Vec<u8>) -> anyhow::Result<()> {
        let part = &self.frozen.held.plan.parts[volume];
        let offset = offset_of(number);
        let length = length_at(part.saved.bytes, offset);
        let wanted = &index.hashes[volume][number];
        self.frozen.read(volume, offset, length)?.clone_into(into);
        if !matches(into, wanted) {
            let legs = WholeMirror::of(self.work.context, &part.id).and_then(|mirror| mirror.read(offset, length));
            let right = legs.into_iter().flatten().find(|piece| matches(piece, wanted));
            *into = right.ok_or_else(|| Unexplained { volume: part.saved.source_volume().clone(), number })?;
        }
        Ok(())
    }
}
