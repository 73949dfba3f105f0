//! Encrypts the records of one direction of a connection with AES-256-GCM, in place.
//!
//! A record is a big-endian u32 length, and that many bytes: the ciphertext and its tag. The nonce is the number of the
//! record, so a record that is changed, lost, repeated or out of order is refused. Each key serves one connection.

use std::io::{self, IoSlice, Read, Write};

use nines_proto::session::Refusal;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};

pub type Key = [u8; 32];

/// One end of a sequence of records. It either only writes or only reads.
#[derive(Debug)]
pub struct Cipher {
    key: LessSafeKey,
    records: u64,
}

impl Cipher {
    pub fn new(key: &Key) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, key).expect("the key has the length of AES-256");
        Self { key: LessSafeKey::new(key), records: 0 }
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[4..].copy_from_slice(&self.records.to_be_bytes());
        self.records += 1;
        Nonce::assume_unique_for_key(nonce)
    }

    /// Writes `bytes` as one record, and returns the size of that record. `bytes` is encrypted afterwards.
    pub fn write(&mut self, mut to: impl Write, bytes: &mut [u8]) -> io::Result<usize> {
        let length = u32::try_from(bytes.len() + MAX_TAG_LEN).map_err(io::Error::other)?.to_be_bytes();
        let nonce = self.next_nonce();
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::empty(), bytes);
        let tag = tag.map_err(|_| io::ErrorKind::InvalidInput)?;

        let mut slices = [&length[..], bytes, tag.as_ref()].map(IoSlice::new);
        let mut parts = &mut slices[..];
        while !parts.is_empty() {
            match to.write_vectored(parts) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => IoSlice::advance_slices(&mut parts, written),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(length.len() + bytes.len() + MAX_TAG_LEN)
    }

    /// Reads the next record, which has at most `limit` bytes, into `bytes`. False: the stream has ended before it.
    pub fn read(&mut self, mut from: impl Read, bytes: &mut Vec<u8>, limit: usize) -> io::Result<bool> {
        let mut length = [0; 4];
        match from.read_exact(&mut length) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            read => read?,
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > limit + MAX_TAG_LEN {
            return Err(Refusal::Record.into());
        }

        super::set_length(bytes, length);
        from.read_exact(bytes)?;
        let nonce = self.next_nonce();
        let plain = self.key.open_in_place(nonce, Aad::empty(), bytes).map_err(|_| Refusal::Record)?;
        let plain_length = plain.len();
        bytes.truncate(plain_length);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test case 14 of the GCM specification, behind its length: key, nonce and 16 bytes of text are zero.
    const GOLDEN: &[u8] = b"\0\0\0\x20\xce\xa7\x40\x3d\x4d\x60\x6b\x6e\x07\x4e\xc5\xd3\xba\xf3\x9d\x18\
                            \xd0\xd1\xc8\xa7\x99\x99\x6b\xf0\x26\x5b\x98\xb5\xd4\x8a\xb9\x19";

    fn accepted(mut wire: &[u8]) -> usize {
        let mut cipher = Cipher::new(&[0; 32]);
        let mut bytes = Vec::new();
        let mut records = 0;
        while cipher.read(&mut wire, &mut bytes, 16).unwrap_or(false) {
            assert_eq!(bytes, [0; 16]);
            records += 1;
        }
        records
    }

    #[test]
    fn only_whole_and_unchanged_records_are_accepted_and_only_in_their_order() {
        let mut cipher = Cipher::new(&[0; 32]);
        let mut wire = Vec::new();
        for _ in 0..2 {
            assert_eq!(cipher.write(&mut wire, &mut [0; 16]).unwrap(), GOLDEN.len());
        }
        let (first, second) = wire.split_at(GOLDEN.len());
        assert_eq!(first, GOLDEN);
        assert_eq!([accepted(&wire), accepted(&first.repeat(2)), accepted(second)], [2, 1, 0]);
        for at in 0..wire.len() {
            let mut changed = wire.clone();
            changed[at] ^= 1;
            assert_eq!([accepted(&changed), accepted(&wire[..at])], [at / GOLDEN.len(); 2], "{at}");
        }
    }
}
