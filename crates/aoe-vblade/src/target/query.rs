//! Answers AoE's config queries, by which hosts discover targets. A query can also test or set the target's **config
//! string**: some bytes that hosts store in the target, and that mean nothing to the target itself.

use nines_proto::aoe::config::{self, Config};
use nines_proto::aoe::disk_id::DiskId;
use nines_proto::aoe::{Code, Command, Flags, Header, VERSION, pad, sectors_per_frame};
use nines_proto::mac::Mac;

use super::{Change, FIRMWARE, Ignored, Step, Target, refuse, written};

/// Whether the message is a probe of another target that wants to serve a disk at this address.
pub(super) fn is_claim(request: &Header, argument: &[u8]) -> bool {
    let claims = |query: Config<'_>| query.action == config::Action::Read && DiskId::claimed(query.string).is_some();
    request.command == Command::Config && Config::parse(argument).is_ok_and(claims)
}

impl Target {
    /// Writes an advertisement (an unsolicited config answer), and returns its length. The tag is 0, because Linux's
    /// driver ignores a tag with bit 31 set.
    pub fn advertise(&self, to: Mac, answer: &mut [u8]) -> usize {
        let header = Header {
            destination: to,
            source: self.mac,
            version: VERSION,
            flags: Flags::RESPONSE,
            error: 0,
            address: self.address,
            command: Command::Config,
            tag: 0,
        };
        self.answer_config(&header, config::Action::Read, answer)
    }

    pub(super) fn config_query<'f>(&mut self, header: Header, argument: &'f [u8], answer: &mut [u8]) -> Step<'f> {
        use config::Action;
        let Ok(query) = Config::parse(argument) else {
            return refuse(header, Code::BadArgument, answer);
        };
        let fits = Header::LENGTH + Config::LENGTH + query.string.len() <= self.longest();
        let refusal = match query.action {
            Action::Read => None,
            Action::Test if query.string != self.config => return Step::Ignore(Ignored::TestFailed),
            Action::TestPrefix if !self.config.starts_with(query.string) => {
                return Step::Ignore(Ignored::TestFailed);
            }
            Action::Test | Action::TestPrefix => None,
            // Setting the same string again is allowed: a host repeats its request when it has not received the answer.
            Action::Set if !self.config.is_empty() && query.string != self.config => Some(Code::ConfigPresent),
            Action::Set | Action::ForceSet if !fits => Some(Code::BadArgument),
            Action::Set | Action::ForceSet => {
                if self.config != query.string {
                    self.config.clear();
                    self.config.extend_from_slice(query.string);
                    self.change(Change::Config(self.config.len()));
                }
                None
            }
            Action::Other(_) => Some(Code::BadArgument),
        };
        let header = refusal.map_or(header, |code| header.refused(code));
        Step::Answer(self.answer_config(&header, query.action, answer))
    }

    fn answer_config(&self, header: &Header, action: config::Action, answer: &mut [u8]) -> usize {
        let config = Config {
            buffers: self.buffers,
            firmware: FIRMWARE,
            // Announce at least 1, because the protocol defines 0 as 2 sectors.
            sectors: sectors_per_frame(self.mtu).max(1),
            version: VERSION,
            action,
            string: &self.config,
        };
        let length = written(header.encode(answer).and_then(|rest| config.encode(rest)));
        pad(answer, Header::LENGTH + length)
    }
}
