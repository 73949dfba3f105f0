//! aoe-ping, also called aoeping: checks whether a target answers, and reads its disk's identity and SMART data.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::getopt::{self, Grammar, Wrong};
use nines_cli::{Exit, log};
use nines_proto::aoe::ata::{Registers, status};
use nines_proto::aoe::config::{self, Config};
use nines_proto::aoe::{Address, Command, SECTOR, Shelf, Slot};
use nines_proto::mac::Mac;
use nix::sys::signal::{Signal, raise};

use crate::exchange::{self, Answer, Port, Question, USER_TAG};
use crate::smart::Smart;

pub const HELP: &str = "usage:	aoe-ping [options] {shelf} {slot} {netif}
options:
	-i	do ATA device identify dump as raw hex
	-I	do ATA device identify print fields
	-v	be verbose
	-h	show this usage summary
options taking arguments:
	-s	timeout in seconds
	-S	perform SMART command
	-t	specify number for starting AoE tag
other options: --help, --version
";

/// The program's name in aoetools. When called by this name, it behaves exactly like the aoetools version.
pub const ORIGINAL: &str = "aoeping";
/// Bytes on a line of a hex dump.
const COLUMNS: usize = 16;

#[derive(Debug, Default)]
struct Options {
    identify: Option<Identify>,
    verbose: bool,
    timeout: Option<Duration>,
    smart: Option<Smart>,
    tag: u32,
}

/// How the answer to IDENTIFY DEVICE is printed: `-i` or `-I`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Identify {
    Hex,
    Fields,
}

/// Runs the program. `program` is the name that it was called by.
///
/// # Errors
/// A number is wrong, the interface does not exist, or the target refuses a request.
pub fn run(program: &str, arguments: &[OsString]) -> anyhow::Result<Exit> {
    let line = match (Grammar { letters: "hviIt:s:S:", names: &[] }).parse(arguments) {
        Ok(line) => line,
        Err(wrong) => {
            log(format_args!("{wrong}"));
            if let Wrong::Letter(letter) | Wrong::LetterAlone(letter) = wrong {
                writeln!(io::stderr(), "{program} Error: unrecognized option: {letter}")?;
            }
            usage(program)?;
            return Ok(Exit::No);
        }
    };

    let mut options = Options { tag: USER_TAG, ..Options::default() };
    for option in &line.options {
        match option.name.as_str() {
            "h" => {
                usage(program)?;
                return Ok(Exit::Ok);
            }
            "v" => options.verbose = true,
            "i" => options.identify = Some(Identify::Hex),
            "I" => options.identify = Some(Identify::Fields),
            "t" => options.tag = tag(&option.value)?,
            "s" => match getopt::number(&option.value, 1, u32::MAX) {
                Ok(seconds) => options.timeout = Some(Duration::from_secs(seconds.into())),
                Err(_) => {
                    writeln!(io::stderr(), "{program} Error: timeout seconds must be one or more")?;
                    return Ok(Exit::No);
                }
            },
            _ => match Smart::parse(&option.value.to_string_lossy()) {
                Ok(smart) => options.smart = Some(smart),
                Err(error) => {
                    writeln!(io::stderr(), "{program} Error: {error}")?;
                    return Ok(Exit::No);
                }
            },
        }
    }
    let [shelf, slot, netif] = line.operands.as_slice() else {
        usage(program)?;
        return Ok(Exit::No);
    };
    let address = Address {
        shelf: Shelf(getopt::number(shelf, 0, u16::MAX - 1).context("shelf")?),
        slot: Slot(getopt::number(slot, 0, u8::MAX - 1).context("slot")?),
    };

    let conversation = Conversation {
        port: Port::open(&netif.to_string_lossy())?,
        address,
        deadline: options.timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
    };
    if let Some(exit) = conversation.run(&options)? {
        return Ok(exit);
    }
    nines_cli::stdout().flush()?;
    let seconds = options.timeout.unwrap_or_default().as_secs();
    log(format_args!("{address}: no answer on {} within {seconds} s", netif.to_string_lossy()));
    if program == ORIGINAL {
        // `aoeping` of aoetools dies of SIGALRM at its timeout, which a shell reports as status 142.
        raise(Signal::SIGALRM).map_err(|error| anyhow::Error::msg(error.desc()))?;
    }
    Ok(Exit::No)
}

fn usage(program: &str) -> io::Result<()> {
    // Leave out the last line of the help, because `aoeping` of aoetools does not print it.
    let (lines, _) = HELP.trim_end().rsplit_once('\n').unwrap_or((HELP, ""));
    writeln!(io::stderr(), "{}", lines.replacen("aoe-ping", program, 1))
}

/// Parses a tag like strtoul(3), where a negative number wraps around. Bit 31 is always set.
fn tag(text: &OsStr) -> anyhow::Result<u32> {
    let number: i64 = getopt::number(text, i64::from(i32::MIN), i64::from(u32::MAX)).context("-t")?;
    Ok(u32::try_from(number & i64::from(u32::MAX)).unwrap_or(0) | USER_TAG)
}

/// The requests to one target, which all share one deadline.
struct Conversation {
    port: Port,
    address: Address,
    deadline: Option<Instant>,
}

impl Conversation {
    /// Asks the target and prints its answers. `None`: there was no answer in time.
    fn run(&self, options: &Options) -> anyhow::Result<Option<Exit>> {
        let mut out = nines_cli::stdout();
        let address = self.address;
        if options.verbose {
            let shelf = address.shelf.0;
            let slot = address.slot.0;
            let netif = &self.port.name;
            writeln!(out, "tag: {:x}\neth: {netif}\nshelf: {shelf}\nslot: {slot}", options.tag)?;
        }
        let query = config::query(config::Action::Read, b"")?;
        let mut question =
            Question { to: Mac::BROADCAST, address, command: Command::Config, tag: options.tag, argument: &query };
        let Some(found) = self.ask(&question, true, is_config, "send config query")? else { return Ok(None) };
        let mac = found.header.source;
        if options.verbose {
            writeln!(out, "config query response:")?;
            dump(&mut out, &found.frame)?;
            writeln!(out, "\nfound {address} with mac {}", mac.plain())?;
            out.flush()?;
        }
        if options.identify.is_none() && options.smart.is_none() {
            return Ok(Some(Exit::Ok));
        }

        let request = Registers::IDENTIFY.with_data(&[]);
        question = Question {
            to: mac,
            command: Command::Ata,
            tag: options.tag.wrapping_add(1) | USER_TAG,
            argument: &request,
            ..question
        };
        let Some(answer) =
            self.ask(&question, true, |answer| is_ata_answer(answer, SECTOR), "send ATA identify device")?
        else {
            return Ok(None);
        };
        let Some(sector) = disk_answer(&answer) else {
            log(format_args!("{address}: IDENTIFY DEVICE failed"));
            return Ok(Some(Exit::No));
        };
        match options.identify {
            Some(Identify::Hex) => {
                writeln!(out, "device identify response:")?;
                dump(&mut out, sector)?;
            }
            Some(Identify::Fields) => fields(&mut out, sector)?,
            None => {}
        }

        let Some(smart) = &options.smart else { return Ok(Some(Exit::Ok)) };
        if !Smart::is_announced(sector) {
            writeln!(io::stderr(), "Error: {address} does not support SMART")?;
            return Ok(Some(Exit::No));
        }
        let mut data = [0; SECTOR];
        if smart.sends_data() {
            fill(&mut data)?;
        }
        let request = smart.registers().with_data(if smart.sends_data() { &data } else { &[] });
        question = Question { tag: options.tag.wrapping_add(2) | USER_TAG, argument: &request, ..question };
        let due = if smart.returns_data() { SECTOR } else { 0 };
        let whole = |answer: &Answer| is_ata_answer(answer, due);
        let Some(answer) = self.ask(&question, smart.may_be_repeated(), whole, "send SMART command")? else {
            return Ok(None);
        };
        self.show_smart(&mut out, smart, &answer).map(Some)
    }

    fn show_smart(&self, out: &mut impl Write, smart: &Smart, answer: &Answer) -> anyhow::Result<Exit> {
        let Ok((registers, data)) = Registers::parse(answer.argument()) else {
            log(format_args!("{}: the target's answer is not an ATA response", self.address));
            return Ok(Exit::No);
        };
        if registers.command_status & status::ERROR != 0 {
            writeln!(io::stderr(), "SMART command aborted on target.")?;
            return Ok(Exit::No);
        }
        writeln!(out, "ATA registers:")?;
        let [low, mid, high, ..] = registers.lba;
        for (name, value) in [
            ("Features", registers.feature_error),
            ("Sector Count", registers.count),
            ("LBA Low", low),
            ("LBA Mid", mid),
            ("LBA High", high),
            ("Status", registers.command_status),
        ] {
            writeln!(out, "{name:>20}: 0x{value:02x}")?;
        }
        if smart.returns_data() {
            writeln!(out, "SMART data:")?;
            dump(out, data.get(..SECTOR).unwrap_or(data))?;
        }
        Ok(Exit::Ok)
    }

    /// Sends the request until this target answers it, or the time is over. If `again` is false, sends it only once.
    /// `what` names the request in the message about a send error.
    fn ask(
        &self,
        question: &Question<'_>,
        again: bool,
        is_complete: impl Fn(&Answer) -> bool,
        what: &str,
    ) -> anyhow::Result<Option<Answer>> {
        exchange::ask(&self.port, question, again, self.deadline, what, |answer| {
            if let Some(error) = answer.refusal() {
                anyhow::bail!("{}: refused: {}", self.address, exchange::refusal_words(error));
            }
            Ok(if is_complete(answer) { Some(answer.clone()) } else { None })
        })
    }
}

fn is_config(answer: &Answer) -> bool {
    Config::parse(answer.argument()).is_ok()
}

/// Whether the answer is an ATA answer with at least `due` bytes of data. An ATA error may have less data.
fn is_ata_answer(answer: &Answer, due: usize) -> bool {
    Registers::parse(answer.argument())
        .is_ok_and(|(registers, data)| data.len() >= due || registers.command_status & status::ERROR != 0)
}

/// The sector of an answer without an error.
fn disk_answer(answer: &Answer) -> Option<&[u8; SECTOR]> {
    let (registers, data) = Registers::parse(answer.argument()).ok()?;
    if registers.command_status & (status::ERROR | status::FAULT) != 0 {
        return None;
    }
    data.first_chunk::<SECTOR>()
}

/// Reads one sector from stdin. If the input is shorter, the rest of the sector stays zero.
fn fill(sector: &mut [u8; SECTOR]) -> anyhow::Result<()> {
    let mut data = Vec::new();
    let read = io::stdin().lock().take(SECTOR as u64).read_to_end(&mut data);
    read.map_err(|error| anyhow::anyhow!("reading smart data from stdin: {error}"))?;
    sector[..data.len()].copy_from_slice(&data);
    Ok(())
}

fn dump(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    for row in bytes.chunks(COLUMNS) {
        for byte in row {
            write!(out, "{byte:02x} ")?;
        }
        if row.len() == COLUMNS {
            writeln!(out)?;
        }
    }
    Ok(())
}

fn fields(out: &mut impl Write, sector: &[u8; SECTOR]) -> io::Result<()> {
    let word = |at: usize| u16::from_le_bytes([sector[2 * at], sector[2 * at + 1]]);
    // Strings keep their padding, as with aoetools. Unprintable characters become spaces.
    let text = |from: usize, to: usize| -> String {
        let bytes = (from..to).flat_map(|at| word(at).to_be_bytes());
        bytes.map(|byte| if (0x20..0x7f).contains(&byte) { char::from(byte) } else { ' ' }).collect()
    };
    writeln!(out, "device identify fields:")?;
    for (number, at) in (7..10).enumerate() {
        writeln!(out, "vendor_specific_{number}: 0x{:X}", word(at))?;
    }
    writeln!(out, "serial_number: {}", text(10, 20))?;
    writeln!(out, "firmware_rev: {}", text(23, 27))?;
    writeln!(out, "model: {}", text(27, 47))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_ends_each_full_row() {
        let mut out = Vec::new();
        dump(&mut out, &[0xab; 17]).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), format!("{}\nab ", "ab ".repeat(16)));
    }

    #[test]
    fn tags_have_bit_31_set() {
        for (text, wanted) in [("5", 0x8000_0005), ("-1", 0xffff_ffff), ("2147483653", 0x8000_0005)] {
            assert_eq!(tag(OsStr::new(text)).unwrap(), wanted);
        }
        assert!(tag(OsStr::new("0x10")).is_err());
    }

    #[test]
    fn fields_are_byte_swapped_and_printable() {
        let mut sector = [0; SECTOR];
        sector[14..16].copy_from_slice(&[0x34, 0xab]);
        sector[20..24].copy_from_slice(b"es\x1br");
        let mut out = Vec::new();
        fields(&mut out, &sector).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains("vendor_specific_0: 0xAB34\n"), "{text}");
        assert!(text.contains(&format!("serial_number: ser {}\n", " ".repeat(16))), "{text}");
    }
}
