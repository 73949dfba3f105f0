//! Runs `cases.txt`, whose first lines explain it.

use super::guest::Stop;
use super::host::{Drain, Limits};
use super::steps::{Action, Event, Kind, Owned, Quorum, Running};
use crate::cmd::maintenance::emptiness::{Emptiness, Listed, Needed, State};
use crate::migrate::source::underway::Migration;

fn kind(word: &str) -> Kind {
    let all = [Kind::Runs, Kind::Paused, Kind::Saved, Kind::Stranger];
    all.into_iter().find(|kind| format!("{kind:?}") == word).unwrap()
}

fn looked(words: &[Vec<&str>]) -> Emptiness {
    let mut seen = Emptiness { on: true, ..Emptiness::default() };
    for word in words {
        match word[..] {
            ["off"] => seen.on = false,
            ["heir"] => seen.hands_vote_over = true,
            ["empty"] => seen.empty = true,
            ["needed", why] => {
                seen.needed.push(Needed {
                    why: why.into(),
                    passing: why == "passing",
                    vote: why == "vote",
                    ..Needed::default()
                });
            }
            ["resync", percent] => {
                let resync_percent = Some(percent.parse().unwrap());
                seen.needed.push(Needed { why: "resync".into(), resync_percent, ..Needed::default() });
            }
            ["sent", bytes, allowance] => {
                let domain = "web".into();
                let to = "n2".into();
                let [bytes, allowance] = [bytes, allowance].map(|it| it.parse().unwrap());
                seen.migrations.push(Migration { domain, to, pid: 9, bytes, allowance });
            }
            [name, why] => {
                let all = [State::Moves, State::Queued, State::Waits, State::Failed, State::Arrives];
                let state = all.into_iter().find(|state| format!("{state:?}") == why).unwrap();
                seen.domains.push(Listed { name: name.into(), state, why: why.into() });
            }
            _ => panic!("{word:?}"),
        }
    }
    seen
}

fn event(what: &str, words: &[Vec<&str>]) -> Event {
    let known = (words != [["?"]]).then_some(words);
    let running = |it: &Vec<&str>| Running {
        name: it[0].into(),
        id: it[1].parse().unwrap(),
        is_half_moved: it[0].contains("--"),
    };
    let owned = |it: &Vec<&str>| Owned { name: it[0].into(), id: it[1].parse().ok(), kind: kind(it[2]) };
    match what {
        "done" => Event::Done,
        "refused" => Event::Refused,
        "failed" => Event::Failed,
        "quorum" => Event::Quorum(known.map(|words| Quorum { node: "n1".into(), is_quorate: words == [["yes"]] })),
        "looked" => Event::Looked(known.map(looked)),
        "running" => Event::Running(known.map(|words| words.iter().map(running).collect())),
        "owned" => Event::Owned(known.map(|words| words.iter().map(owned).collect())),
        _ => panic!("{what}"),
    }
}

fn machine(line: &str) -> Box<dyn FnMut(u64, Event) -> Vec<Action>> {
    if let Some(word) = line.strip_prefix("guest ") {
        let mut stop = Stop::new("web".into(), kind(word), 120);
        return Box::new(move |now, event| stop.step(now, event));
    }
    let number = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name)?.parse().ok());
    let moves = number("move=");
    let stop = number("stop=").unwrap_or(120);
    let is_going_down = line.contains("going-down");
    let mut drain = Drain::new(Limits { moves, stall: 120, stop, is_going_down });
    if line.starts_with("moving") {
        let events = [Event::Done, event("quorum", &[vec!["yes"]]), event("looked", &[]), Event::Done];
        events.into_iter().for_each(|event| drop(drain.step(0, event)));
    }
    Box::new(move |now, event| drain.step(now, event))
}

#[test]
fn the_machines_do_what_their_cases_say() {
    let mut step = machine("");
    for (number, line) in (1..).zip(include_str!("cases.txt").lines()) {
        let Some((input, wanted)) = line.split_once(" =>").filter(|_| !line.starts_with('#')) else {
            step = if line.is_empty() || line.starts_with('#') { step } else { machine(line) };
            continue;
        };
        let words: Vec<Vec<_>> = input.split_whitespace().map(|word| word.split(':').collect()).collect();
        let actions = step(words[0][0].parse().unwrap(), event(words[1][0], &words[2..]));
        let got: Vec<_> = actions.iter().map(|action| format!("{action:?}").replace('"', "")).collect();
        let is_wanted = |(got, wanted): (&String, &str)| {
            wanted.strip_suffix("...)").map_or(got == wanted, |it| got.starts_with(it))
        };
        let wanted: Vec<_> = wanted.trim().split_terminator(" + ").collect();
        assert!(
            got.len() == wanted.len() && got.iter().zip(wanted).all(is_wanted),
            "line {number}: {}",
            got.join(" + ")
        );
    }
}
