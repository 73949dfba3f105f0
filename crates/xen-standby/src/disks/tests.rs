use std::cell::RefCell;
use std::io::{Read, Write};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::journal::{SECTOR, Volume, apply, batches, entry, replay};
use super::*;

/// Eight sectors, each filled with one byte. `states` has what they were after each write.
struct Memory {
    states: RefCell<Vec<[u8; 8]>>,
}

impl Memory {
    fn with(state: [u8; 8]) -> [Self; 1] {
        [Self { states: RefCell::new(vec![state]) }]
    }

    fn now(&self) -> [u8; 8] {
        *self.states.borrow().last().unwrap()
    }
}

fn sector(offset: u64) -> usize {
    usize::try_from(offset).unwrap() / SECTOR
}

impl Volume for Memory {
    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        Ok(self.now().map(|byte| [byte; SECTOR])[sector(offset)..sector(offset + length)].concat())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        for (at, data) in (sector(offset)..).zip(bytes.chunks(SECTOR)) {
            let mut state = self.now();
            state[at] = data[0];
            self.states.borrow_mut().push(state);
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_journal_of_version_1_is_read_and_an_entry_that_is_cut_off_is_left_out() {
    let journal = [&b"\x01\0\0\0\0\0\0\x04\0\0\0\x02\0"[..], &[7; SECTOR]].concat();
    assert_eq!(entry((1, 1024), &[7; SECTOR]), journal);
    assert_eq!(batches(&journal, 2).unwrap(), [[((1, 1024), &[7; SECTOR][..])].into()]);
    assert!((0..journal.len()).all(|end| batches(&journal[..end], 2).unwrap().is_empty()));
    for damaged in [journal, entry((0, 1), &[7; SECTOR]), entry((0, 0), &[7]), entry((0, 1 << 63), &[7; SECTOR])] {
        assert!(batches(&damaged, 1).is_err());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(500) })]

    #[test]
    fn a_replay_ends_with_the_newest_data_and_a_second_power_cut_leaves_no_write_ahead_of_a_flush(
        requests in vec((0..7u64, 0..3usize, 0..4u8), 0..16),
    ) {
        let mut journal = Vec::new();
        let mut flushed = vec![[0; 8]];
        let mut newest = [0; 8];
        for (at, sectors, byte) in requests.into_iter().chain([(0, 0, 0)]) {
            journal.extend(entry((0, at * 512), &vec![byte; sectors * SECTOR]));
            newest[sector(at * 512)..][..sectors].fill(byte);
            flushed.extend((sectors == 0).then_some(newest));
        }
        let first = Memory::with([0; 8]);
        apply(&batches(&journal, 1)?, &first)?;
        for cut in first[0].states.take() {
            let second = Memory::with(cut);
            replay(&journal, &second)?;
            prop_assert_eq!(second[0].now(), newest);
            for state in second[0].states.take() {
                let is_between = |pair: &[[u8; 8]]| (0..8).all(|at| pair.iter().any(|one| one[at] == state[at]));
                prop_assert!(flushed.windows(2).any(is_between), "{state:?} after {cut:?}");
            }
        }
    }
}

#[test]
fn a_guest_reads_its_held_writes_and_the_next_daemon_finds_them() {
    let folder = tempfile::tempdir().unwrap();
    let files = files(&RunDir::at(folder.path().into()).unwrap(), "g");
    let volumes = Memory::with([9; 8]);
    let buffer = Mutex::new(Buffer::new(files.clone(), Duration::ZERO).unwrap());
    let server = Server { index: 0, volume: &volumes[0], size: 4096, buffer: &buffer };
    let (ours, mut kernel) = UnixStream::pair().unwrap();
    let mut ask = |command: u8, offset: u64, length: u32, data: &[u8]| {
        let head = [0x25, 0x60, 0x95, 0x13, 0, 0, 0, command];
        kernel
            .write_all(&[&head, b"a handle", &offset.to_be_bytes(), &length.to_be_bytes()[..], data].concat())
            .unwrap();
        server.answer(&ours, || true).unwrap();
        let mut reply = vec![0; 16 + length as usize - data.len()];
        kernel.read_exact(&mut reply).unwrap();
        assert_eq!(&reply[..16], b"\x67\x44\x66\x98\0\0\0\0a handle");
        reply[16..].iter().copied().step_by(SECTOR).collect::<Vec<_>>()
    };
    ask(1, MARGIN + 512, 1024, &[1; 1024]);
    locked(&buffer).end_epoch().unwrap();
    ask(1, MARGIN + 1024, 512, &[2; 512]);
    ask(3, 0, 0, &[]);
    assert_eq!(ask(0, MARGIN, 2048, &[]), [9, 1, 2, 9]);
    assert_eq!([ask(0, 0, 512, &[]), ask(0, MARGIN + 4096, 512, &[])], [[0], [0]]);
    assert_eq!(volumes[0].now(), [9; 8]);
    for path in [files.ended, files.running] {
        replay(&fs::read(path).unwrap(), &volumes).unwrap();
    }
    assert_eq!(volumes[0].now()[..4], [9, 1, 2, 9]);
}
