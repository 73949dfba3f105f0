//! Splits a command line into options and arguments, by the rules of getopt_long: options and arguments in any order,
//! `-aey` or `-a ey`, `--size=4m` or `--size 4m`, and long names cut short as long as they are unique.

use crate::args::say;
use crate::args::stop::{Result, Stop};

/// An option of a command.
#[derive(Debug, Clone, Copy)]
pub struct Opt {
    pub long: &'static str,
    pub short: Option<char>,
    /// The placeholder for the option's value in the help. `None`: the option takes no value.
    pub value: Option<&'static str>,
    pub help: &'static str,
}

/// The options of every command.
pub const COMMON: &[Opt] = &[
    opt("config", None, Some("TEXT"), "settings that override lvm.conf, for example 'devices/filter=[\"r|.*|\"]'"),
    opt("commandprofile", None, Some("NAME"), "settings for the output, from /etc/lvm/profile/NAME.profile"),
    opt("profile", None, Some("NAME"), "the same, unless the command takes a metadata profile"),
    opt("devices", None, Some("PATH"), "use only these devices (may be repeated)"),
    opt("driverloaded", None, Some("y|n"), "n: do not use device-mapper, as if the kernel had none"),
    opt("noudevsync", None, None, "do not wait until udev has handled a change"),
    opt("nohints", None, None, "accepted; every command reads all disks"),
    opt("debug", Some('d'), None, "accepted; there is no debug log"),
    opt("nolocking", None, None, "take no file locks; for reports only"),
    opt("quiet", Some('q'), None, "do not print results"),
    opt("test", Some('t'), None, "change nothing, and print what the command would have printed"),
    opt("verbose", Some('v'), None, "print more about what is done"),
    opt("yes", Some('y'), None, "answer every question with yes"),
    opt("help", Some('h'), None, "print this text"),
    opt("version", None, None, "print the version"),
];

#[must_use]
pub const fn opt(long: &'static str, short: Option<char>, value: Option<&'static str>, help: &'static str) -> Opt {
    Opt { long, short, value, help }
}

/// The options and the arguments of a parsed command line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// Each option's long name and its value, in the order of the command line. A flag has an empty value.
    given: Vec<(&'static str, String)>,
    /// The words that are no options.
    pub args: Vec<String>,
}

impl Options {
    #[must_use]
    pub fn has(&self, long: &str) -> bool {
        self.given.iter().any(|(name, _)| *name == long)
    }

    #[must_use]
    pub fn count(&self, long: &str) -> usize {
        self.given.iter().filter(|(name, _)| *name == long).count()
    }

    /// The option's value; the last one if the option was given several times.
    #[must_use]
    pub fn value(&self, long: &str) -> Option<&str> {
        self.given.iter().rev().find(|(name, _)| *name == long).map(|(_, value)| value.as_str())
    }

    pub fn values<'a>(&'a self, long: &'a str) -> impl Iterator<Item = &'a str> {
        self.given.iter().filter(move |(name, _)| *name == long).map(|(_, value)| value.as_str())
    }

    /// All options with their values, in the order of the command line.
    pub fn given(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.given.iter().map(|(name, value)| (*name, value.as_str()))
    }

    pub fn remove(&mut self, long: &str) {
        self.given.retain(|(name, _)| *name != long);
    }

    /// The options as words of a command line, except those that are `left_out`.
    pub fn words<'a>(&'a self, left_out: &'a [&str]) -> impl Iterator<Item = String> {
        let given = self.given.iter().filter(|(name, _)| !left_out.contains(name));
        given.map(|(name, value)| if value.is_empty() { format!("--{name}") } else { format!("--{name}={value}") })
    }

    /// Reads an option whose value is y or n. `None`: the option is absent.
    ///
    /// # Errors
    /// The value is neither yes nor no.
    pub fn yes_no(&self, long: &str) -> Result<Option<bool>> {
        match self.value(long) {
            None => Ok(None),
            Some("y" | "Y" | "1") => Ok(Some(true)),
            Some("n" | "N" | "0") => Ok(Some(false)),
            Some(other) => Err(bad_value(long, other)),
        }
    }
}

/// The error for a wrong value, in LVM2's words.
#[must_use]
pub fn bad_value(long: &str, value: &str) -> Stop {
    Stop::usage(format_args!("Invalid argument for --{long}: {value}\nError during parsing of command line."))
}

/// Splits `line` into options and arguments. `known` has the command's own options.
///
/// # Errors
/// The command has no such option, or the option lacks its value.
pub fn parse(command: &str, known: &[&[Opt]], line: &[String]) -> Result<Options> {
    let known: Vec<&Opt> = known.iter().copied().flatten().chain(COMMON).collect();
    let wrong = |what: String| Stop {
        is_from_getopt: true,
        ..Stop::usage(format_args!("{command}: {what}\nError during parsing of command line."))
    };
    let mut options = Options::default();
    let mut words = line.iter();
    while let Some(word) = words.next() {
        if word == "--" {
            options.args.extend(words.by_ref().cloned());
        } else if let Some(long) = word.strip_prefix("--") {
            let (name, attached) = match long.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (long, None),
            };
            let opt = find_long(&known, name).map_err(&wrong)?;
            let value = match (opt.value, attached) {
                (None, Some(_)) => {
                    return Err(wrong(format!("option '--{}' doesn't allow an argument", opt.long)));
                }
                (None, None) => String::new(),
                (Some(_), Some(value)) => value,
                (Some(_), None) => words
                    .next()
                    .cloned()
                    .ok_or_else(|| wrong(format!("option '--{}' requires an argument", opt.long)))?,
            };
            options.given.push((opt.long, value));
        } else if let Some(shorts) = word.strip_prefix('-').filter(|shorts| !shorts.is_empty()) {
            let mut rest = shorts.chars();
            while let Some(c) = rest.next() {
                let opt = known
                    .iter()
                    .find(|opt| opt.short == Some(c))
                    .ok_or_else(|| wrong(format!("invalid option -- '{c}'")))?;
                if opt.value.is_none() {
                    options.given.push((opt.long, String::new()));
                    continue;
                }
                let attached = rest.as_str().to_owned();
                let value = if attached.is_empty() {
                    words.next().cloned().ok_or_else(|| wrong(format!("option requires an argument -- '{c}'")))?
                } else {
                    attached
                };
                options.given.push((opt.long, value));
                break;
            }
        } else {
            options.args.push(word.clone());
        }
    }
    Ok(options)
}

/// Other spellings that LVM2 accepts.
const OLD_NAMES: [(&str, &str); 3] =
    [("available", "activate"), ("resizable", "resizeable"), ("allocation", "allocatable")];

fn find_long<'a>(known: &[&'a Opt], name: &str) -> std::result::Result<&'a Opt, String> {
    let current = OLD_NAMES.iter().find(|(old, _)| *old == name).map_or(name, |(_, current)| current);
    if let Some(opt) = known.iter().find(|opt| opt.long == current) {
        return Ok(opt);
    }
    let close: Vec<&Opt> = known.iter().filter(|opt| opt.long.starts_with(name)).copied().collect();
    match close.as_slice() {
        [] => Err(format!("unrecognized option '--{name}'{}", say::hint("--", name, known.iter().map(|opt| opt.long)))),
        [opt] => Ok(opt),
        many => {
            let names: Vec<String> = many.iter().map(|opt| format!("'--{}'", opt.long)).collect();
            Err(format!("option '--{name}' is ambiguous; possibilities: {}", names.join(" ")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: &[Opt] = &[
        opt("activate", Some('a'), Some("y|n"), ""),
        opt("size", Some('L'), Some("SIZE"), ""),
        opt("zero", Some('Z'), Some("y|n"), ""),
        opt("zap", None, None, ""),
    ];

    fn parsed(line: &str) -> Result<Options> {
        parse("lvcreate", &[KNOWN], &line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn values_may_be_attached_or_follow() {
        for line in ["-aey vg", "-a ey vg", "--activate ey vg", "--activate=ey vg", "vg --act ey"] {
            let options = parsed(line).unwrap();
            assert_eq!((options.value("activate"), options.args.as_slice()), (Some("ey"), &["vg".to_owned()][..]));
        }
    }

    #[test]
    fn switches_may_share_a_dash() {
        let options = parsed("-qqvL4m").unwrap();
        assert_eq!((options.count("quiet"), options.count("verbose"), options.value("size")), (2, 1, Some("4m")));
    }

    #[test]
    fn what_is_wrong_is_said_in_getopts_words() {
        for (line, what) in [
            ("--foo", "unrecognized option '--foo'"),
            ("-Q", "invalid option -- 'Q'"),
            ("-L", "option requires an argument -- 'L'"),
            ("--size", "option '--size' requires an argument"),
            ("--z y", "option '--z' is ambiguous; possibilities: '--zero' '--zap'"),
            ("--zap=1", "option '--zap' doesn't allow an argument"),
        ] {
            let stop = parsed(line).unwrap_err();
            assert_eq!(stop.code, 3);
            assert_eq!(stop.message, format!("lvcreate: {what}\nError during parsing of command line."));
        }
    }

    #[test]
    fn everything_behind_two_dashes_is_an_argument() {
        assert_eq!(parsed("-- -L --size").unwrap().args, ["-L", "--size"]);
    }
}
