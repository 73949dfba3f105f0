//! The cases in tests/cases: what happens in a cluster, and what the keepers then do with its domains.
//!
//! The first line says what the case shows. Each other line is a command, see [`command`]. A line that begins with `=>`
//! lets half a minute pass and lists everything that the keepers have done since the last such line.

mod world;

use std::fs;
use std::path::Path;
use std::time::Duration;

use nines_proto::records::outages::{Ledger, Stall, Why};
use nines_proto::records::{self, Enrolment, Maintenance, Need, Saved, Wanted, keys};
use serde_json::json;
use xen_plan::{Board, Cause, Found, Symptom};

use world::{EPOCH, World};

/// Converts a size such as `4G` or `512M` to MiB.
fn size(text: &str) -> u64 {
    match text.strip_suffix('G') {
        Some(number) => number.parse::<u64>().unwrap() * 1024,
        None => text.strip_suffix('M').unwrap().parse().unwrap(),
    }
}

/// `domain NAME SIZE [on HOST] [class N] [delay S] [prefer HOST] [apart DOMAIN] [bridge NAME] [best-effort] [devices]
/// [copies N] [rebuild-after S] [probe-restart S]`
fn enrolment(words: &[&str]) -> (Enrolment, Option<String>) {
    let mut enrolment = Enrolment { memory: size(words[0]), delay: 120, class: 5, ..Enrolment::default() };
    let mut host = None;
    let mut rest = words[1..].iter();
    while let Some(word) = rest.next() {
        let mut value = || (*rest.next().expect("a value")).to_owned();
        match *word {
            "on" => host = Some(value()),
            "class" => enrolment.class = value().parse().unwrap(),
            "delay" => enrolment.delay = value().parse().unwrap(),
            "prefer" => enrolment.prefer.push(value()),
            "apart" => enrolment.apart.push(value()),
            "bridge" => enrolment.needs.push(Need { kind: "bridge".into(), what: "bridge".into(), name: value() }),
            "copies" => enrolment.copies = value().parse().ok(),
            "rebuild-after" => enrolment.rebuild_after = Some(value().parse().unwrap_or(records::NEVER)),
            "probe-restart" => enrolment.probe_restart = value().parse().ok(),
            "devices" => enrolment.devices = true,
            "best-effort" => enrolment.best_effort = true,
            other => panic!("{other}"),
        }
    }
    (enrolment, host)
}

fn command(world: &mut World, line: &str) {
    let words: Vec<_> = line.split_whitespace().collect();
    let time = EPOCH + world.now.as_secs();
    let copy = |word: &&str| {
        let current = !word.starts_with("old:");
        let home = word.trim_start_matches("old:");
        json!({"volume": "", "id": "", "array": "", "current": current, "home": home})
    };
    match words[..] {
        // A domain takes a little more memory than its size. So each host gets 100 MiB more than the case says. Then
        // domains fit if their sizes add up to the size of the host.
        ["host", name, memory] => world.host(name, size(memory) + 100),
        // The host's processor has these bits of the first word: 1 is fpu, 2 is vme, 4 is de.
        ["cpu", host, vendor, bits] => {
            let cpu = json!({"vendor": vendor, "hvm": {"default": bits, "max": bits}});
            world.hosts.get_mut(host).unwrap().cpu = serde_json::from_value(cpu).unwrap();
        }
        ["boot", name, "on", host] => world.boot(name, host),
        ["domain", name, ref rest @ ..] => {
            let (enrolment, host) = enrolment(rest);
            world.enrol(name, &enrolment);
            if let Some(host) = host {
                world.run(name, &host);
            }
        }
        // A domain that is not enrolled.
        ["stranger", name, "on", host] => world.run(name, host),
        ["stranger", name, memory, "on", host] => {
            world.run(name, host);
            let found = Found::Running { memory: size(memory) };
            world.hosts.get_mut(host).unwrap().found.insert(name.into(), found);
        }
        // Simulates `xen-domctl enroll`, which refuses a domain that would leave other domains without a host.
        ["enroll", name, ref rest @ ..] => {
            let (enrolment, _) = enrolment(rest);
            let victims = world.situation("n1").crowded_out_by(name, &enrolment);
            if victims.is_empty() || enrolment.best_effort {
                world.enrol(name, &enrolment);
            } else {
                let mut names: Vec<_> = victims.into_iter().map(|victim| victim.domain).collect();
                names.dedup();
                world.actions.push(format!("{name} is refused for {}", names.join(" and ")));
            }
        }
        // Simulates `xen-domctl enroll` of an enrolled domain, while that command waits for the other hosts.
        ["being-enrolled", name] => {
            let why = records::Reason::BeingEnrolled;
            let draft = Enrolment { state: Wanted::Stopped, why, ..world.enrolment(name).unwrap() };
            world.enrol(name, &draft);
        }
        ["unenroll", name] => drop(world.put(&keys::domain(name), None, None)),
        ["lose", host] => world.lose(host),
        ["fence", host] => world.fence(host),
        ["leave", host] => world.leave(host),
        ["leave-unmarked", host] => world.leave_unmarked(host),
        ["join", host] => world.join(host),
        ["add", host, memory] => {
            world.hosts.get_mut(host).unwrap().memory += size(memory);
        }
        ["power-off", name] => world.end(name, Cause::PoweredOff),
        ["crash", name] => world.end(name, Cause::Crashed),
        // As `xen-domctl start` of a domain that waits.
        ["start", name] => world.set_state(name, Wanted::Up),
        ["stop", name] => world.stop(name),
        // As `xen-domctl restart`. The guest obeys at `power-off`.
        ["ask", name] => {
            let asked = Some(world.situation("n1").held[name].since);
            world.enrol(name, &Enrolment { asked, ..world.enrolment(name).unwrap() });
        }
        ["save", name] => {
            world.put(&keys::saved(name), Some(serde_json::to_string(&Saved::default()).unwrap()), None);
            world.set_state(name, Wanted::Stopped);
            world.end(name, Cause::Unknown);
        }
        // As `xen-domctl restore` on a host that does not have the lock.
        ["ask-for", name, "on", host] => {
            let saved = Saved { asked_by: host.into(), ..Saved::default() };
            world.put(&keys::saved(name), Some(serde_json::to_string(&saved).unwrap()), None);
        }
        ["offer", name] => world.locks.get_mut(name).unwrap().1 = true,
        ["migrate", name, to] => {
            let (from, _) = world.locks.remove(name).unwrap();
            world.hosts.get_mut(&from).unwrap().found.remove(name);
            world.run(name, to);
        }
        ["fails", name, "on", host] => drop(world.hosts.get_mut(host).unwrap().fails.insert(name.into())),
        ["works", name, "on", host] => drop(world.hosts.get_mut(host).unwrap().fails.remove(name)),
        ["deaf", host] => world.hosts.get_mut(host).unwrap().is_deaf = true,
        // As `xen-domctl mem-set`.
        ["grow", name, memory] => {
            let host = world.hosts.get_mut(&world.locks[name].0).unwrap();
            host.found.insert(name.into(), Found::Running { memory: size(memory) });
        }
        ["busy", name, "on", host] => drop(world.hosts.get_mut(host).unwrap().busy.insert(name.into())),
        ["refused", name, "on", host] => drop(world.hosts.get_mut(host).unwrap().refuses.insert(name.into())),
        ["possible", name, "on", host] => drop(world.hosts.get_mut(host).unwrap().refuses.remove(name)),
        ["unplug", bridge, "on", host] => drop(world.hosts.get_mut(host).unwrap().unplugged.insert(bridge.into())),
        ["plug", bridge, "on", host] => drop(world.hosts.get_mut(host).unwrap().unplugged.remove(bridge)),
        ["restart-join", host] => world.forget_links(host),
        // `stall` makes the guest wait for a disk, and `go-on` ends the wait.
        ["stall", name] => {
            world.stalls.entry(name.into()).or_default().push(Stall { from: time, until: None, why: Why::Storage });
        }
        ["go-on", name] => world.stalls.get_mut(name).unwrap().last_mut().unwrap().until = Some(time),
        // Another version adds a field to a key.
        ["field", field, "in", key] => {
            _ = world.put(key, Some(world.keys[key].1.replacen('{', &format!("{{\"{field}\":1,"), 1)), None);
        }
        ["time-jumps", host, seconds] => world.hosts.get_mut(host).unwrap().jumped = seconds.parse().unwrap(),
        ["balance"] => {
            let proposals = world.situation("n1").balance();
            let told = proposals.iter().map(|one| format!("{} should move to {}: {}", one.domain, one.to, one.why));
            world.actions.extend(told);
        }
        ["maintenance", host, on] => {
            let key = keys::maintenance(host);
            let former = world.keys.get(&key).map(|(_, value)| serde_json::from_str(value).unwrap());
            let now = Maintenance { on: on == "on", ..former.unwrap_or_default() };
            world.put(&key, Some(serde_json::to_string(&now).unwrap()), None);
        }
        // The keeper ends and is started again.
        ["restart-keeper", host] => world.hosts.get_mut(host).unwrap().keeper = Some(xen_plan::Keeper::default()),
        ["no-keeper", host] => world.hosts.get_mut(host).unwrap().keeper = None,
        // The keeper ends in an orderly way, and says so in its last report.
        ["keeper-ends", host] => {
            world.hosts.get_mut(host).unwrap().keeper = None;
            let report = world.situation(host).report(host).unwrap().clone().ended();
            world.put(&keys::host(host), Some(serde_json::to_string(&report).unwrap()), None);
        }
        // The keeper stops working, and the host's cluster-join reports why, such as `gone`.
        ["keeper-is", trouble, "on", host] => {
            world.hosts.get_mut(host).unwrap().keeper = None;
            let boot = world.situation(host).nodes[host].boot.clone();
            let record = json!({"boot": boot, "troubles": {"xen-keeper": {"state": trouble}}});
            world.put(&keys::daemons(host), Some(record.to_string()), None);
        }
        ["pause", host, seconds] => {
            let until = world.now + Duration::from_secs(seconds.parse().unwrap());
            world.hosts.get_mut(host).unwrap().paused = until;
        }
        ["clock", host, seconds] => {
            world.hosts.get_mut(host).unwrap().clock = Duration::from_secs(seconds.parse().unwrap());
        }
        // The domain's data is on these hosts' disks. `old:HOST` has an old copy.
        ["data", name, ref homes @ ..] => {
            let record = json!({"generation": 1, "copies": homes.iter().map(copy).collect::<Vec<_>>()}).to_string();
            world.put(&format!("xen/copies/{name}"), Some(record), None);
        }
        // The domain has one volume, which its host mirrors over these hosts' disks.
        ["legs", name, ref homes @ ..] => {
            let legs: Vec<_> = homes.iter().map(copy).collect();
            world.put(&format!("xen/mirrors/of-{name}"), Some(json!({"legs": legs}).to_string()), None);
            let record =
                json!({"generation": 1, "copies": [], "singles": [{"volume": "", "id": format!("of-{name}")}]});
            world.put(&format!("xen/copies/{name}"), Some(record.to_string()), None);
        }
        ["pass", seconds] => world.pass(seconds.parse().unwrap()),
        _ => hangs(world, &words),
    }
}

/// Runs the commands about domains that hang.
fn hangs(world: &mut World, words: &[&str]) {
    match *words {
        // `hang NAME KIND [ID]`. With an id, a restart could help.
        ["hang", name, kind, ref id @ ..] => {
            let hang = serde_json::from_value(json!(kind)).unwrap();
            let restartable = id.concat().parse().ok();
            world.hang(name, Some(Symptom { hang, restartable }));
        }
        ["starts-take", seconds] => world.start_time = Some(Duration::from_secs(seconds.parse().unwrap())),
        ["recover", name] => world.hang(name, None),
        ["xl", how, "on", host] => world.hosts.get_mut(host).unwrap().xl_fails = how == "fails",
        ["crash-loop", name] => {
            for seconds in [5, 15, 65] {
                world.end(name, Cause::Crashed);
                world.pass(seconds);
            }
            assert_eq!(std::mem::take(&mut world.actions).len(), 3);
            world.end(name, Cause::Crashed);
        }
        _ => storage(world, words),
    }
}

/// Runs the commands about disks, and about mirrors that fail and are resynced by themselves.
fn storage(world: &mut World, words: &[&str]) {
    let time = EPOCH + world.now.as_secs();
    match *words {
        ["disk", host, bytes] => drop(world.storage.disks.insert(host.into(), size(bytes) << 20)),
        ["disk-fails", host] => drop(world.storage.failed.insert(host.into())),
        // `misses HOST HOME...`: the host does not reach the disks of these hosts, and reaches all others.
        ["misses", host, ref homes @ ..] => {
            world.storage.cut.retain(|(from, _)| from != host);
            world.storage.cut.extend(homes.iter().map(|home| (host.into(), (*home).into())));
        }
        // The guest mirrors, or the host does. With one host, the volume is linear.
        [kind @ ("halves" | "raid1"), name, bytes, ref homes @ ..] => {
            world.mirror(name, size(bytes) << 20, homes, kind == "raid1");
        }
        ["minutes", count] => world.pass_minutes(count.parse().unwrap()),
        // As `xen-domctl balance --data`.
        ["spread"] => {
            world.keep_copies();
            for one in world.situation("n1").spread() {
                world.actions.push(format!("{} moves from {} to {}", one.volume, one.from, one.to));
                world.move_copy(&one.domain, &one.from, &one.to);
            }
        }
        ["copies", name, ref wanted @ ..] => assert_eq!(world.homes(name), wanted.join(" "), "{name}"),
        // What cluster-stat says of the domain's missing copy.
        ["outlook", name, ref wanted @ ..] => {
            let all = world.situation("n1").rebuilds(time, None);
            let own = all.iter().find(|one| one.domain == name).map(|one| one.outlook.to_string());
            assert_eq!(own.unwrap_or_default(), wanted.join(" "), "{name}");
        }
        ["one-copy", name, minutes] => {
            let seconds = world.situation("n1").ledgers[name].value.on_one_copy(0, time);
            assert_eq!((seconds / 60).to_string(), minutes, "{name}");
        }
        _ => check(world, words),
    }
}

/// Runs the commands that are assertions.
fn check(world: &mut World, words: &[&str]) {
    match *words {
        // The host that has the domain now, or `-`.
        ["place", name, host] => assert_eq!(world.locks.get(name).map_or("-", |(host, _)| host), host, "{name}"),
        ["maintenance-over", host] => assert_eq!(world.keys.get(&keys::maintenance(host)), None),
        ["key", key, "has", ref text @ ..] => {
            assert!(world.keys[key].1.contains(&text.join(" ")), "{:?}", world.keys[key]);
        }
        // The domain's state as `xen-domctl list --cluster` shows it.
        ["shown", name, word] => assert_eq!(world.situation("n2").standing(name).word(), word, "{name}"),
        // What keeps a host from taking the domain, such as `NoRoom`.
        ["hindrance", name, "on", host, kind] => {
            let hindrance = Board::new(&world.situation(host)).hindrance(name, &world.enrolment(name).unwrap(), host);
            assert!(format!("{hindrance:?}").contains(kind), "{name}: {hindrance:?}");
        }
        ["failing", name, answer] => assert_eq!(world.situation("n1").keeps_failing(name), answer == "yes", "{name}"),
        // Lets time pass until a keeper starts the domain, and compares the time with the one that was announced.
        ["next-try", name, "on", host, "in", seconds] => {
            let situation = world.situation(host);
            let (announced_host, announced) = situation.next_try(name).unwrap();
            assert_eq!((announced_host, announced - EPOCH - world.now.as_secs()), (host, seconds.parse().unwrap()));
            world.actions.clear();
            while world.actions.is_empty() {
                assert!(EPOCH + world.now.as_secs() < announced + 5, "{name} is not tried");
                world.pass(1);
                assert!(world.situation(host).keeps_failing(name), "{name}");
            }
            assert!(EPOCH + world.now.as_secs() >= announced, "{:?}", world.actions);
            assert_eq!(std::mem::take(&mut world.actions), [format!("{host} starts {name}")]);
            world.pass(5);
        }
        ["key", key, "lacks", text] => assert!(!world.keys[key].1.contains(text), "{:?}", world.keys[key]),
        ["late-writes", count] => assert_eq!(world.late_writes.to_string(), count),
        ["no-key", name] => {
            assert!(!world.keys.keys().any(|key| key.ends_with(&format!("/{name}"))), "{:?}", world.keys);
        }
        ["state", name, state] => {
            let wanted = match state {
                "up" => Wanted::Up,
                "stopped" => Wanted::Stopped,
                _ => Wanted::GivenUp,
            };
            assert_eq!(world.enrolment(name).unwrap().state, wanted, "{name}");
        }
        // The seconds of all outages by their reasons, such as `host 12 planned 30`.
        ["outages", name, ref wanted @ ..] => {
            let (_, ledger) = &world.keys[&keys::outages(name)];
            let ledger: Ledger = serde_json::from_str(ledger).unwrap();
            let share = ledger.share(0, EPOCH + world.now.as_secs());
            let away: Vec<_> = share.away.iter().map(|(why, seconds)| format!("{} {seconds}", why.word())).collect();
            assert_eq!(away.join(" "), wanted.join(" "), "{name}");
        }
        _ => panic!("not a command: {words:?}"),
    }
}

fn run(text: &str) -> Result<(), String> {
    let mut world = World::default();
    for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        if let Some(wanted) = line.strip_prefix("=> ") {
            world.pass(30);
            let done = std::mem::take(&mut world.actions);
            let done = if done.is_empty() { "nothing".to_owned() } else { done.join(", ") };
            if done != wanted {
                return Err(format!("line {}: wanted: {wanted}; got: {done}", number + 1));
            }
        } else {
            command(&mut world, line);
        }
    }
    Ok(())
}

#[test]
fn the_keepers_do_what_each_case_says() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases");
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 20);
    let failed: Vec<_> = files
        .iter()
        .filter_map(|file| {
            let text = fs::read_to_string(file).unwrap();
            let result = std::panic::catch_unwind(|| run(&text)).unwrap_or_else(|_| Err("see above".into()));
            result.err().map(|error| format!("{}: {error}", file.file_name().unwrap().display()))
        })
        .collect();
    assert!(failed.is_empty(), "\n{}", failed.join("\n"));
}

/// Any program of the cluster can write the keys, so their numbers can be of any size.
#[test]
fn absurd_numbers_in_keys_keep_no_other_domain_from_its_start() {
    let mut world = World::default();
    for host in ["n1", "n2"] {
        world.host(host, 8 << 10);
    }
    world.pass(5);
    let huge = Enrolment { memory: u64::MAX, vcpus: u64::MAX, delay: u64::MAX, class: 9, ..Enrolment::default() };
    world.enrol("huge", &huge);
    world.run("huge", "n1");
    let refused = format!(r#"{{"room":{0},"refused":{{"other":{{"why":"","failures":{0}}}}}}}"#, u64::MAX);
    world.put("xen/host/n2", Some(refused), None);
    world.enrol("other", &huge);
    world.enrol("web", &Enrolment { memory: 64, ..Enrolment::default() });
    world.pass(60);
    assert!(world.locks.contains_key("web"), "{:?}", world.actions);
}
