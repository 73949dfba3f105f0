//! Finds and prints the changes between two states of the cluster, for `--watch`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use nines_cli::clean;
use nines_proto::ctl::{Note, Status, utc};

use super::screen::{role, state};

/// The subject of a note begins with this word.
const NOTE: &str = "note ";

/// The state of the cluster as a map from a subject, such as `node xen1`, to the state of that subject.
pub type Facts = BTreeMap<String, String>;

/// Extracts the facts from a status. Numbers that grow all the time, such as the last log index, are left out.
pub fn of_status(status: &Status, notes: &[Note]) -> Facts {
    let mut facts = Facts::new();
    let mut add = |about: String, what: String| facts.insert(about, what);
    let quorate =
        if status.quorate { "yes".into() } else { format!("no: {}", status.reason.as_deref().unwrap_or("-")) };
    add("quorate".into(), quorate);
    add("votes".into(), format!("{} of {}", status.votes, status.votes_expected));
    add("leader".into(), status.leader.clone().unwrap_or_else(|| "-".into()));
    add("config".into(), status.config_version.to_string());
    for member in &status.members {
        let what = format!("{} {} run {}", state(member.state), role(member.role), member.incarnation);
        add(format!("node {}", member.name), what);
        for link in &member.links {
            add(format!("link {} {}", member.name, link.address), if link.up { "up" } else { "down" }.into());
        }
    }
    for note in &status.danger {
        add(format!("DANGER {}", note.what), note.command.clone().unwrap_or_else(|| "-".into()));
    }
    for note in notes {
        add(format!("{NOTE}{}", note.what), note.command.clone().unwrap_or_else(|| "-".into()));
    }
    facts
}

/// Whether a word is a number or an age, such as `13` or `5m12s`. A node's name or an address with a number in it is
/// neither.
fn is_count(word: &str) -> bool {
    let word = word.trim_matches(|c: char| !c.is_ascii_alphanumeric());
    let is_age = || word.bytes().all(|byte| byte.is_ascii_digit() || b"smhd".contains(&byte));
    word.starts_with(|c: char| c.is_ascii_digit()) && (is_age() || word.parse::<f64>().is_ok())
}

/// The text with `#` for each count. Two texts that differ only in their counts become the same.
fn without_counts(text: &str) -> String {
    let words: Vec<&str> = text.split(' ').map(|word| if is_count(word) { "#" } else { word }).collect();
    words.join(" ")
}

/// Hides changes of counts, such as the attempts of a fencing or the seconds until a watchdog resets a host. If a fact
/// or a note in `after` differs from the earlier one only in its counts, it gets the earlier text.
pub fn ignore_counts(before: &Facts, after: &mut Facts) {
    let notes = |facts: &Facts| facts.keys().filter(|about| about.starts_with(NOTE)).cloned().collect::<Vec<_>>();
    let earlier = notes(before);
    for new in notes(after).into_iter().filter(|new| !before.contains_key(new)) {
        let same = earlier.iter().find(|old| without_counts(old) == without_counts(&new));
        if let Some((old, command)) = same.and_then(|old| Some((old, after.remove(&new)?))) {
            after.insert(old.clone(), command);
        }
    }
    for (about, new) in after.iter_mut().filter(|(about, _)| *about == "quorate" || about.starts_with("pending ")) {
        if let Some(old) = before.get(about).filter(|old| without_counts(old) == without_counts(new)) {
            new.clone_from(old);
        }
    }
}

/// Prints a line for each change: the time, the subject, its old state and its new one, or `-` for none.
pub fn write(out: &mut impl Write, now: u64, before: &Facts, after: &Facts) -> io::Result<()> {
    let abouts: std::collections::BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    for about in abouts {
        let (old, new) = (before.get(about), after.get(about));
        if old != new {
            let show = |fact: Option<&String>| fact.map_or_else(|| "-".into(), |fact| clean(fact).into_owned());
            writeln!(out, "{}\t{}\t{}\t{}", utc(now), clean(about), show(old), show(new))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growing_number_is_not_a_change() {
        let facts = |quorate: &str, votes: &str| {
            Facts::from([("quorate".to_owned(), quorate.to_owned()), ("votes".to_owned(), votes.to_owned())])
        };
        let before = facts("no: n1 is not fenced after attempt 2, 59s", "1 of 2");
        let mut after = facts("no: n1 is not fenced after attempt 13, 1m02s", "2 of 2");
        ignore_counts(&before, &mut after);
        let mut out = Vec::new();
        write(&mut out, 0, &before, &after).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "1970-01-01 00:00:00 UTC\tvotes\t1 of 2\t2 of 2\n");
        let mut other = facts("no: n2 is not fenced after attempt 2, 59s", "1 of 2");
        ignore_counts(&before, &mut other);
        assert!(other["quorate"].contains("n2"), "the number in a node's name is not a count");
    }

    #[test]
    fn a_note_keeps_its_first_text_while_only_its_counts_change() {
        let facts = |what: &str| Facts::from([(format!("note {what}"), "cluster-fence --ack n2".to_owned())]);
        let (first, mut second) = (facts("n2 is being fenced for 59s"), facts("n2 is being fenced for 1m02s"));
        ignore_counts(&first, &mut second);
        assert_eq!(second, first);
        let mut other = facts("n3 is being fenced for 59s");
        ignore_counts(&first, &mut other);
        assert_ne!(other, first);
    }

    #[test]
    fn counts_are_told_from_names_and_addresses() {
        let text = "xen2.san is being fenced for 1m15s (operation 9, attempt 3): silent for 1.5 s";
        assert_eq!(without_counts(text), "xen2.san is being fenced for # (operation # attempt # silent for # s");
        let text = "the link to 4wall at 10.1.0.2:5405 is down";
        assert_eq!(without_counts(text), text);
    }
}
