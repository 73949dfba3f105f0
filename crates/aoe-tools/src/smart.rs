//! The SMART commands of aoe-ping (ATA8-ACS §7.52), with one sector of data at most.

use nines_proto::aoe::SECTOR;
use nines_proto::aoe::ata::{Registers, flag, op, smart};

/// Word 82 bit 0 of IDENTIFY: the disk has SMART commands.
const ANNOUNCED: u8 = 1;
/// The command that starts a self-test.
const OFFLINE_IMMEDIATE: u8 = 0xd4;

/// The direction of a command's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Data {
    None,
    In,
    Out,
}

/// Each command's name for `-S`, its code in the feature register, and the direction of its data.
const COMMANDS: [(&str, u8, Data); 7] = [
    ("read_data", smart::READ_DATA, Data::In),
    ("offline_immediate", OFFLINE_IMMEDIATE, Data::None),
    ("read_log", 0xd5, Data::In),
    ("write_log", 0xd6, Data::Out),
    ("enable", smart::ENABLE, Data::None),
    ("disable", smart::DISABLE, Data::None),
    ("return_status", smart::RETURN_STATUS, Data::None),
];

/// A command with its parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Smart {
    feature: u8,
    data: Data,
    /// The parameter, which goes into the lowest byte of the LBA.
    low: u8,
}

impl Smart {
    /// Parses `name` or `name:parameter`.
    ///
    /// # Errors
    /// The command is unknown, or the parameter is not a byte.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let (name, parameter) = match text.split_once(':') {
            Some((name, parameter)) => (name, Some(parameter)),
            None => (text, None),
        };
        let command = COMMANDS.iter().find(|(known, ..)| *known == name);
        let Some(&(_, feature, data)) = command else { anyhow::bail!("no such SMART command: {name}") };
        let low = parameter.map_or(Some(0), |text| match text.strip_prefix("0x") {
            Some(digits) => u8::from_str_radix(digits, 16).ok(),
            None => text.parse().ok(),
        });
        let Some(low) = low else {
            anyhow::bail!("parameter of {name}: `{}': not a number from 0 to 255", parameter.unwrap_or_default())
        };
        Ok(Self { feature, data, low })
    }

    /// Whether a disk with this IDENTIFY sector has SMART commands.
    #[must_use]
    pub fn is_announced(sector: &[u8; SECTOR]) -> bool {
        sector[2 * 82] & ANNOUNCED != 0
    }

    /// The request's registers.
    #[must_use]
    pub fn registers(&self) -> Registers {
        Registers {
            flags: if self.sends_data() { flag::WRITE } else { 0 },
            feature_error: self.feature,
            count: u8::from(self.data != Data::None),
            command_status: op::SMART,
            lba: [self.low, smart::KEY[0], smart::KEY[1], 0, 0, 0],
        }
    }

    /// Whether the command sends a sector to the disk.
    #[must_use]
    pub fn sends_data(&self) -> bool {
        self.data == Data::Out
    }

    /// Whether the disk returns a sector.
    #[must_use]
    pub fn returns_data(&self) -> bool {
        self.data == Data::In
    }

    /// Whether the command may be retransmitted. A self-test may not, because it would restart from the beginning.
    #[must_use]
    pub fn may_be_repeated(&self) -> bool {
        self.feature != OFFLINE_IMMEDIATE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_have_their_registers() {
        let log = Smart::parse("write_log:0x80").unwrap().registers();
        let wanted = Registers {
            flags: 1,
            feature_error: 0xd6,
            count: 1,
            command_status: 0xb0,
            lba: [0x80, 0x4f, 0xc2, 0, 0, 0],
        };
        assert_eq!(log, wanted);
        assert_eq!(Smart::parse("return_status").unwrap().registers().count, 0);
        assert!(!Smart::parse("offline_immediate:2").unwrap().may_be_repeated());
        for (bad, why) in [
            ("foo", "no such SMART command: foo"),
            ("read_log:256", "parameter of read_log: `256': not a number from 0 to 255"),
            ("read_log:", "parameter of read_log: `': not a number from 0 to 255"),
        ] {
            assert_eq!(Smart::parse(bad).unwrap_err().to_string(), why);
        }
    }
}
