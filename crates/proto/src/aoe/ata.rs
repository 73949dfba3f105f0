//! The AoE command "Issue ATA command" (command 0, AoEr11 §3.1). Its frame carries the registers of an ATA device.

use zerocopy::IntoBytes;

use super::{Header, Malformed, put, raw, split};

/// Where an ATA message's data begins in the frame.
pub const DATA: usize = Header::LENGTH + size_of::<raw::Ata>();

/// ATA command codes.
pub mod op {
    /// DATA SET MANAGEMENT; the feature register selects the operation, [`TRIM`](super::TRIM).
    pub const DATA_SET_MANAGEMENT: u8 = 0x06;
    /// READ SECTORS.
    pub const READ: u8 = 0x20;
    /// READ SECTORS EXT.
    pub const READ_EXT: u8 = 0x24;
    /// READ DMA EXT.
    pub const READ_DMA_EXT: u8 = 0x25;
    /// WRITE SECTORS.
    pub const WRITE: u8 = 0x30;
    /// WRITE SECTORS EXT.
    pub const WRITE_EXT: u8 = 0x34;
    /// WRITE DMA EXT.
    pub const WRITE_DMA_EXT: u8 = 0x35;
    /// SMART. The feature register has the subcommand, a code from [`smart`](super::smart).
    pub const SMART: u8 = 0xb0;
    /// READ DMA.
    pub const READ_DMA: u8 = 0xc8;
    /// WRITE DMA.
    pub const WRITE_DMA: u8 = 0xca;
    /// CHECK POWER MODE.
    pub const CHECK_POWER_MODE: u8 = 0xe5;
    /// FLUSH CACHE.
    pub const FLUSH: u8 = 0xe7;
    /// FLUSH CACHE EXT.
    pub const FLUSH_EXT: u8 = 0xea;
    /// IDENTIFY DEVICE.
    pub const IDENTIFY: u8 = 0xec;
}

/// TRIM, in the feature register of DATA SET MANAGEMENT: the data in the listed sector ranges is no longer needed.
pub const TRIM: u8 = 0x01;

/// SMART's subcommands, in the feature register. Each needs [`KEY`](smart::KEY) in the LBA.
pub mod smart {
    /// SMART READ DATA.
    pub const READ_DATA: u8 = 0xd0;
    /// SMART ENABLE OPERATIONS.
    pub const ENABLE: u8 = 0xd8;
    /// SMART DISABLE OPERATIONS.
    pub const DISABLE: u8 = 0xd9;
    /// SMART RETURN STATUS.
    pub const RETURN_STATUS: u8 = 0xda;
    /// Bits 8 to 23 of the LBA in every SMART request, and in a healthy disk's answer to RETURN STATUS.
    pub const KEY: [u8; 2] = [0x4f, 0xc2];
    /// Bits 8 to 23 of the LBA in a failing disk's answer to RETURN STATUS.
    pub const FAILING: [u8; 2] = [0xf4, 0x2c];
}

/// Status register bits.
pub mod status {
    /// The device is ready for a command.
    pub const READY: u8 = 0x40;
    /// The device itself failed.
    pub const FAULT: u8 = 0x20;
    /// The command failed, and the error register has the reason.
    pub const ERROR: u8 = 0x01;
}

/// Error register bits.
pub mod error {
    /// The data cannot be read.
    pub const UNCORRECTABLE: u8 = 0x40;
    /// There is no such sector.
    pub const ID_NOT_FOUND: u8 = 0x10;
    /// The command was aborted: unknown, not allowed, or malformed.
    pub const ABORTED: u8 = 0x04;
}

/// AFlags bits (offset 24).
pub mod flag {
    /// A command of the 48-bit feature set.
    pub const EXTENDED: u8 = 0x40;
    /// The device/head register's bit 4.
    pub const DEVICE: u8 = 0x10;
    /// The write may be answered before the data is on the medium.
    pub const ASYNCHRONOUS: u8 = 0x02;
    /// Data goes to the device.
    pub const WRITE: u8 = 0x01;
}

/// The registers as a request or an answer carries them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registers {
    /// Offset 24: bits of [`flag`].
    pub flags: u8,
    /// Offset 25: feature in a request, [`error`] bits in an answer.
    pub feature_error: u8,
    /// Offset 26: sectors to transfer; in an answer, the sectors that were not transferred.
    pub count: u8,
    /// Offset 27: an [`op`] in a request, [`status`] bits in an answer.
    pub command_status: u8,
    /// Offset 28: the sector number (LBA), least significant byte first.
    pub lba: [u8; 6],
}

impl Registers {
    /// The registers for IDENTIFY DEVICE. Every disk answers this command with a sector that describes the disk.
    pub const IDENTIFY: Self =
        Self { flags: 0, feature_error: 0, count: 1, command_status: op::IDENTIFY, lba: [0, 0, 0, 0xa0, 0, 0] };

    /// Splits a message's argument into registers and data. In a short frame the data includes
    /// Ethernet's padding.
    ///
    /// # Errors
    /// The argument is short.
    pub fn parse(argument: &[u8]) -> Result<(Self, &[u8]), Malformed> {
        let (raw, data) = split::<raw::Ata>(argument, "ATA registers")?;
        let registers = Self {
            flags: raw.flags,
            feature_error: raw.feature_error,
            count: raw.count,
            command_status: raw.command_status,
            lba: raw.lba,
        };
        Ok((registers, data))
    }

    /// Writes the registers to the front of `out`. Returns the rest of `out`, for the data.
    ///
    /// # Errors
    /// `out` is too short.
    pub fn encode<'a>(&self, out: &'a mut [u8]) -> Result<&'a mut [u8], Malformed> {
        put(&self.raw(), out, "ATA registers")
    }

    /// Builds the argument of an AoE message: these registers, followed by `data`.
    #[must_use]
    pub fn with_data(&self, data: &[u8]) -> Vec<u8> {
        [self.raw().as_bytes(), data].concat()
    }

    fn raw(&self) -> raw::Ata {
        raw::Ata {
            flags: self.flags,
            feature_error: self.feature_error,
            count: self.count,
            command_status: self.command_status,
            lba: self.lba,
            reserved: [0; 2],
        }
    }

    /// The sector number of a 28-bit command. The next four bits belong to the device/head register.
    #[must_use]
    pub fn lba28(&self) -> u64 {
        self.lba48() & 0x0fff_ffff
    }

    /// The sector number of a 48-bit command.
    #[must_use]
    pub fn lba48(&self) -> u64 {
        let [a, b, c, d, e, f] = self.lba;
        u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
    }

    /// The LBA bytes of a sector number; bits above 48 are cut off.
    #[must_use]
    pub fn lba_bytes(sector: u64) -> [u8; 6] {
        let [a, b, c, d, e, f, _, _] = sector.to_le_bytes();
        [a, b, c, d, e, f]
    }
}
