//! Replies are answers that need no disk. A reply that confirms a change waits until `--state` has saved the change.
//!
//! Saving blocks all exports, and any host may cause a change with every frame. So saving is rate limited: after a
//! short time of writing there is a pause, in which further replies wait.

use std::time::{Duration, Instant};

use super::Server;
use super::outbox::Reply;
use crate::export::ExportId;

/// The longest time that is spent on saving before a pause. The changes of one export are always saved together, even
/// if that takes longer.
const SAVE_TIME_LIMIT: Duration = Duration::from_millis(10);
/// The shortest pause between two rounds of saving.
const MIN_SAVE_PAUSE: Duration = Duration::from_millis(50);
/// The pause is this many times as long as the saving. So saving takes at most a tenth of the time on any disk.
const PAUSE_FACTOR: u32 = 9;

/// Replies that confirm changes which are not saved yet.
#[derive(Debug)]
pub(super) struct UnsavedReplies {
    waiting: Vec<Reply>,
    /// The end of the present pause.
    next: Instant,
}

impl Default for UnsavedReplies {
    fn default() -> Self {
        Self { waiting: Vec::new(), next: Instant::now() }
    }
}

impl UnsavedReplies {
    /// How long until the next save, if a reply waits for it.
    pub fn due_in(&self) -> Option<Duration> {
        if self.waiting.is_empty() {
            return None;
        }
        Some(self.next.saturating_duration_since(Instant::now()))
    }

    /// Starts the pause after a round of saving. `wrote` is how long that round took.
    pub fn pause(&mut self, wrote: Duration) {
        self.next = Instant::now() + MIN_SAVE_PAUSE.max(PAUSE_FACTOR * wrote);
    }
}

impl Server {
    /// Sends a reply after the present changes of its export have been saved.
    pub(super) fn reply_when_saved(&mut self, reply: Reply) {
        // Waiting replies may use a quarter of the frames. Further replies are dropped, and their hosts retry.
        if self.unsaved.waiting.len() < self.requests.frames.count() / 4 {
            self.unsaved.waiting.push(reply);
        } else {
            self.requests.frames.release(reply.frame);
        }
    }

    /// Saves the changes that replies wait for, when the pause is over.
    pub(super) fn save_due(&mut self) {
        let is_due = self.unsaved.due_in() == Some(Duration::ZERO);
        if !is_due {
            return;
        }
        let began = Instant::now();
        while let Some(Reply { export, .. }) = self.unsaved.waiting.first().copied()
            && began.elapsed() < SAVE_TIME_LIMIT
        {
            // `save` logs its own errors. After an error it drops the waiting replies.
            let _ = self.save(export);
        }
        self.unsaved.pause(began.elapsed());
        self.send();
    }

    /// Saves what has changed in an export, and then sends the replies that waited for that. If the changes cannot be
    /// saved, these replies are dropped, and the hosts ask again.
    pub(super) fn save(&mut self, export: ExportId) -> Result<(), String> {
        let result = self.state.save(&mut self.exports[export]);
        for reply in self.unsaved.waiting.extract_if(.., |reply| reply.export == export) {
            if result.is_ok() {
                self.exclusions.reply(&mut self.requests, &mut self.exports, reply);
            } else {
                self.requests.frames.release(reply.frame);
            }
        }
        result
    }

    /// Saves the changes of all exports, even during a pause.
    pub(super) fn save_all(&mut self) {
        let all: Vec<ExportId> = self.exports.iter().map(|(id, _)| id).collect();
        for export in all {
            let _ = self.save(export);
        }
    }
}
