//! Random events in a cluster. No domain is ever ordered to start on two hosts at once (`world` checks each order).
//! When the events stop, the keepers become idle, with every domain in its place.

mod world;

use nines_proto::records::outages::Hang;
use nines_proto::records::{Enrolment, Maintenance, Wanted, keys};
use proptest::prelude::*;
use xen_plan::{Cause, Symptom};

use world::World;

const HOSTS: [&str; 4] = ["n1", "n2", "n3", "n4"];
const DOMAINS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

#[derive(Debug, Clone)]
enum Event {
    Lose(&'static str),
    Fence(&'static str),
    Join(&'static str),
    Leave(&'static str),
    /// The host leaves, and init starts cluster-join again at once.
    Return(&'static str),
    End(&'static str, Cause),
    Suspend(&'static str),
    Stop(&'static str),
    /// A person starts the domain.
    Start(&'static str, &'static str),
    Unenroll(&'static str),
    Fails(&'static str, &'static str),
    Refuses(&'static str, &'static str),
    Busy(&'static str, &'static str),
    Maintenance(&'static str, bool),
    RestartKeeper(&'static str),
    Pause(&'static str, u64),
    Pass(u64),
}

fn event() -> impl Strategy<Value = Event> {
    let host = || prop::sample::select(HOSTS.as_slice());
    let domain = || prop::sample::select(DOMAINS.as_slice());
    let cause = prop::sample::select(vec![
        Cause::PoweredOff,
        Cause::Rebooted,
        Cause::Crashed,
        Cause::Destroyed,
        Cause::Unknown,
    ]);
    prop_oneof![
        1 => host().prop_map(Event::Lose),
        2 => host().prop_map(Event::Fence),
        3 => host().prop_map(Event::Join),
        1 => host().prop_map(Event::Leave),
        1 => host().prop_map(Event::Return),
        3 => (domain(), cause).prop_map(|(domain, cause)| Event::End(domain, cause)),
        2 => domain().prop_map(Event::Suspend),
        1 => domain().prop_map(Event::Stop),
        2 => (domain(), host()).prop_map(|(domain, host)| Event::Start(domain, host)),
        1 => domain().prop_map(Event::Unenroll),
        1 => (domain(), host()).prop_map(|(domain, host)| Event::Fails(domain, host)),
        1 => (domain(), host()).prop_map(|(domain, host)| Event::Refuses(domain, host)),
        1 => (domain(), host()).prop_map(|(domain, host)| Event::Busy(domain, host)),
        1 => (host(), any::<bool>()).prop_map(|(host, on)| Event::Maintenance(host, on)),
        1 => host().prop_map(Event::RestartKeeper),
        1 => (host(), 1..30u64).prop_map(|(host, seconds)| Event::Pause(host, seconds)),
        6 => (0..40u64).prop_map(Event::Pass),
    ]
}

fn maintain(world: &mut World, host: &str, on: bool) {
    let key = keys::maintenance(host);
    let former: Option<Maintenance> = world.keys.get(&key).map(|(_, value)| serde_json::from_str(value).unwrap());
    if on || former.is_some() {
        let now = Maintenance { on, ..former.unwrap_or_default() };
        world.put(&key, Some(serde_json::to_string(&now).unwrap()), None);
    }
}

fn happen(world: &mut World, event: &Event) {
    match *event {
        Event::Lose(host) => world.lose(host),
        Event::Fence(host) => world.fence(host),
        // A lost host comes back in another boot.
        Event::Join(host) => {
            if world.hosts[host].keeper.is_none() {
                world.fence(host);
            }
            world.join(host);
        }
        Event::Leave(host) | Event::Return(host) => {
            if world.hosts[host].keeper.is_some() {
                world.leave(host);
                if matches!(event, Event::Return(_)) {
                    world.join(host);
                }
            }
        }
        Event::End(domain, cause) => world.end(domain, cause),
        Event::Suspend(domain) => world.hang(domain, Some(Symptom { hang: Hang::Suspended, restartable: Some(1) })),
        Event::Stop(domain) => world.stop(domain),
        Event::Start(domain, host) => {
            if world.hosts[host].keeper.is_some() {
                // If the domain's host has left the cluster, the person has made sure that the domain has ended there.
                if !world.locks.contains_key(domain) {
                    for host in world.hosts.values_mut() {
                        host.found.remove(domain);
                    }
                }
                world.set_state(domain, Wanted::Up);
                world.run(domain, host);
            }
        }
        Event::Unenroll(domain) => drop(world.put(&keys::domain(domain), None, None)),
        Event::Fails(domain, host) => drop(world.hosts.get_mut(host).unwrap().fails.insert(domain.into())),
        Event::Refuses(domain, host) => drop(world.hosts.get_mut(host).unwrap().refuses.insert(domain.into())),
        Event::Busy(domain, host) => drop(world.hosts.get_mut(host).unwrap().busy.insert(domain.into())),
        Event::Maintenance(host, on) => maintain(world, host, on),
        Event::RestartKeeper(host) => {
            let host = world.hosts.get_mut(host).unwrap();
            host.commands.clear();
            host.keeper = host.keeper.take().map(|_| xen_plan::Keeper::default());
        }
        Event::Pause(host, seconds) => {
            world.hosts.get_mut(host).unwrap().paused = world.now + std::time::Duration::from_secs(seconds);
        }
        Event::Pass(seconds) => world.pass(seconds),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn keepers_never_start_a_domain_twice_and_come_to_rest(events in prop::collection::vec(event(), 1..40)) {
        let mut world = World::default();
        for host in HOSTS {
            world.host(host, 8 << 10);
        }
        for (index, domain) in DOMAINS.into_iter().enumerate() {
            let class = u32::try_from(index % 2).unwrap();
            world.enrol(domain, &Enrolment { memory: 1 << 10, class, delay: 60, ..Enrolment::default() });
        }
        world.pass(20);
        for event in &events {
            happen(&mut world, event);
        }
        // From here on nothing fails any more.
        for host in HOSTS {
            maintain(&mut world, host, false);
            happen(&mut world, &Event::Join(host));
            let host = world.hosts.get_mut(host).unwrap();
            host.fails.clear();
            host.refuses.clear();
            host.busy.clear();
        }
        world.pass_slowly(1500);
        for domain in DOMAINS {
            let wanted = world.enrolment(domain).is_some_and(|of| of.state == Wanted::Up);
            prop_assert!(!wanted || world.locks.contains_key(domain), "{domain} does not run: {:?}", world.keys);
        }
        world.actions.clear();
        let writes = world.writes;
        world.pass_slowly(700);
        prop_assert_eq!(&world.actions, &Vec::<String>::new());
        prop_assert_eq!(world.writes, writes, "{:?}", world.keys);
    }
}
