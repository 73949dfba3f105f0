//! Answers the AoE commands that read and change a target's two access lists. The **mask list** names the hosts that
//! get any answer at all. The **reservation** names the hosts that may read and write. An empty list allows every host.

use std::collections::BTreeSet;

use nines_proto::aoe::ata;
use nines_proto::aoe::mask::{self, Directive, EditError, Mask, Verb};
use nines_proto::aoe::reserve::{self, Reserve};
use nines_proto::aoe::{Code, Header, pad};
use nines_proto::mac::Mac;

use super::{Change, MAX_LIST, MaskTooLong, Step, Target, refuse, written};

impl Target {
    /// Answers a mask list command. An edit stops at the first directive that fails, and the answer says which.
    pub(super) fn mask_list<'f>(&mut self, header: Header, argument: &'f [u8], answer: &mut [u8]) -> Step<'f> {
        let Ok(request) = Mask::parse(argument) else {
            return refuse(header, Code::BadArgument, answer);
        };
        let mut done = 0;
        let mut stopped = None;
        match request.action {
            mask::Action::Read => {}
            mask::Action::Edit => {
                let Ok(directives) = request.directives() else {
                    return refuse(header, Code::BadArgument, answer);
                };
                for directive in directives {
                    if let Err(error) = self.edit_mask(directive) {
                        stopped = Some(error);
                        break;
                    }
                    done += 1;
                }
            }
            mask::Action::Other(_) => return refuse(header, Code::BadArgument, answer),
        }
        let rest = written(header.encode(answer));
        let encoded = match stopped {
            Some(error) => Mask::encode_error(error, done, rest),
            None => {
                let list = self.mask.iter().map(|mac| Directive { verb: Verb::None, mac: *mac });
                Mask::encode(request.action, list, rest)
            }
        };
        let length = written(encoded);
        Step::Answer(pad(answer, Header::LENGTH + length))
    }

    /// The mask list with the hosts of `add` and without those of `delete`.
    ///
    /// # Errors
    /// The new list would not fit into an answer.
    pub fn mask_with(&self, add: &[Mac], delete: &[Mac]) -> Result<Vec<Mac>, MaskTooLong> {
        let most = max_mask_entries(self.mtu);
        // The list may already be too long, because the MTU was lowered. Such a list is accepted if it does not grow.
        let limit = most.max(self.mask.len());
        let delete: BTreeSet<&Mac> = delete.iter().collect();
        let mut mask: Vec<Mac> = self.mask.iter().filter(|mac| !delete.contains(mac)).copied().collect();
        for mac in add.iter().filter(|mac| !delete.contains(mac)) {
            if !mask.contains(mac) {
                mask.push(*mac);
            }
            if mask.len() > limit {
                return Err(MaskTooLong { given: mask.len(), most });
            }
        }
        Ok(mask)
    }

    /// Replaces the mask list, on a request from the control socket.
    pub fn set_mask(&mut self, mask: &[Mac]) {
        if self.mask != mask {
            self.mask.clear();
            self.mask.extend(mask);
            self.change(Change::Mask(mask.len()));
        }
    }

    fn edit_mask(&mut self, directive: Directive) -> Result<(), EditError> {
        let listed = self.mask.iter().position(|mac| *mac == directive.mac);
        match (directive.verb, listed) {
            _ if !self.network_edits => Err(EditError::Unspecified),
            (Verb::None, _) | (Verb::Add, Some(_)) | (Verb::Delete, None) => Ok(()),
            (Verb::Add, None) if self.mask.len() >= max_mask_entries(self.mtu) => Err(EditError::Full),
            (Verb::Add, None) => {
                self.mask.push(directive.mac);
                self.change(Change::Mask(self.mask.len()));
                Ok(())
            }
            (Verb::Delete, Some(at)) => {
                self.mask.remove(at);
                self.change(Change::Mask(self.mask.len()));
                Ok(())
            }
            (Verb::Other(_), _) => Err(EditError::BadDirective),
        }
    }

    pub(super) fn reserve<'f>(
        &mut self,
        request: &Header,
        header: Header,
        argument: &'f [u8],
        answer: &mut [u8],
    ) -> Step<'f> {
        let Ok(asked) = Reserve::parse(argument) else {
            return refuse(header, Code::BadArgument, answer);
        };
        let may_set = self.reserved.is_empty() || self.reserved.contains(&request.source);
        let fits = Header::LENGTH + Reserve::LENGTH + asked.macs().len() * Reserve::ENTRY <= self.longest();
        let refusal = match asked.action {
            reserve::Action::Read => None,
            reserve::Action::Set if !may_set => Some(Code::Reserved),
            reserve::Action::Set | reserve::Action::ForceSet if !fits => Some(Code::BadArgument),
            reserve::Action::Set | reserve::Action::ForceSet => {
                if !asked.macs().eq(self.reserved.iter().copied()) {
                    self.reserved.clear();
                    self.reserved.extend(asked.macs());
                    self.change(Change::Reservation(self.reserved.len()));
                }
                None
            }
            reserve::Action::Other(_) => Some(Code::BadArgument),
        };
        let header = refusal.map_or(header, |code| header.refused(code));
        let rest = written(header.encode(answer));
        let length = written(Reserve::encode(asked.action, &self.reserved, rest));
        Step::Answer(pad(answer, Header::LENGTH + length))
    }
}

/// The most mask list entries that fit into an answer. The frame's length is counted as Linux and vblade count it.
pub(super) fn max_mask_entries(mtu: usize) -> usize {
    (mtu.saturating_sub(ata::DATA) / Mask::DIRECTIVE).min(MAX_LIST)
}
