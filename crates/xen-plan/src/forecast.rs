//! What would follow if a command took a host, a vote, a disk or a copy away. The change is made on paper, and
//! [`Situation::exposures`] judges the result.

use std::collections::BTreeSet;
use std::mem::discriminant;

use nines_proto::ctl::{Fences, MemberState};
use nines_proto::records::Loss;
use nines_proto::records::mirrors::whole_name;

use crate::exposure::{Exposure, Gap};
use crate::situation::Situation;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The running domains, enrolled or not, that would stop without any failure.
    pub stops: Vec<Exposure>,
    /// The running domains that would stop at the next orderly reboot of the host in [`Exposure::lost`].
    pub stops_at_reboot: Vec<Exposure>,
    /// The other hosts could start, move and fail over nothing.
    pub ends_majority: bool,
    /// The exposures that the change would add.
    pub risks: Vec<Exposure>,
}

/// What a new cluster.conf says about the nodes.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    pub voters: BTreeSet<String>,
    pub two_node: bool,
    /// It has all nodes.
    pub fences: Fences,
}

impl Forecast {
    /// What would follow, in sentences: one for each kind of trouble, the worst first.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines = summary(&self.stops);
        lines.extend(self.stops_at_reboot.first().map(|first| {
            let (host, domain) = (first.lost.as_deref().unwrap_or_default(), &first.domain);
            format!("each reboot of {host} takes the majority, which stops {domain}")
        }));
        if self.ends_majority && self.stops.iter().all(|stop| stop.gap != Gap::Stall) {
            lines.push("the other hosts have no majority, so no domain can start, move or fail over".into());
        }
        lines.extend(summary(&self.risks));
        lines
    }
}

fn summary(exposures: &[Exposure]) -> Vec<String> {
    let mut all = Vec::from_iter(exposures);
    all.sort_by_key(|exposure| &exposure.gap);
    let line = |kind: &[&Exposure]| match kind.iter().map(|it| &it.domain).collect::<BTreeSet<_>>().len() {
        1 => kind[0].to_string(),
        domains => format!("{} and {} more", kind[0], domains - 1),
    };
    all.chunk_by(|a, b| discriminant(&a.gap) == discriminant(&b.gap)).map(line).collect()
}

impl Situation {
    /// What would follow if `host` gave its domains to others, left the cluster, and were switched off.
    #[must_use]
    pub fn forecast_without(&self, host: &str) -> Forecast {
        let next = self.without(host);
        Forecast { stops: self.stops_without(host), ..self.forecast(&next) }
    }

    /// Only [`Forecast::stops`] of [`Self::forecast_without`].
    #[must_use]
    pub fn stops_without(&self, host: &str) -> Vec<Exposure> {
        let (present, first) =
            (self.voters.iter().filter(|it| self.is_member(it)).count(), self.going_before(host).len());
        let is_spare = self.has_spare_vote && (first == 0 || present - first > self.voters.len() / 2 + 1);
        // The host of a pair that leaves gives up its vote.
        let ends_majority = self.is_member(host) && self.voters.contains(host) && !is_spare && !self.is_pair;
        self.stops(&[host], ends_majority)
    }

    /// The other voters that are still members, but count as gone when `host` asks: they are in maintenance, and may be
    /// switched off at any time. The older record goes first, so that two hosts do not wait for each other.
    #[must_use]
    pub fn going_before(&self, host: &str) -> Vec<&str> {
        let turn = |name: &str| {
            let maintenance = self.nodes.get(name).and_then(|node| node.maintenance.as_ref());
            maintenance.filter(|it| it.value.on).map_or(u64::MAX, |it| it.revision)
        };
        let voters = self.voters.iter().map(String::as_str);
        voters.filter(|name| self.is_member(name) && turn(name) < turn(host)).collect()
    }

    /// What would follow from a new cluster.conf. The nodes that it lacks count as switched off.
    #[must_use]
    pub fn forecast_with(&self, layout: &Layout, is_person: fn(&str) -> bool) -> Forecast {
        let stays = |name: &str| layout.fences.nodes.iter().any(|node| node.node == name);
        let removed = Vec::from_iter(self.nodes.keys().map(String::as_str).filter(|name| !stays(name)));
        let mut next = self.clone();
        removed.iter().for_each(|host| next.switch_off(host));
        // A node gets its vote only when it has caught up.
        let votes = |name: &&String| self.voters.contains(*name) || self.is_member(name);
        next.voters = layout.voters.iter().filter(votes).cloned().collect();
        let is_larger = layout.voters.len() > 2 || self.is_pair && layout.fences.nodes.len() > 2;
        next.is_pair = next.voters.len() == 2 && (layout.two_node || is_larger);
        next.count_votes();
        next.learn_fencing(&layout.fences, is_person);

        let mut forecast = self.forecast(&next);
        let members = Vec::from_iter(removed.into_iter().filter(|host| self.is_member(host)));
        forecast.stops = self.stops(&members, forecast.ends_majority);
        let could_reboot = self.is_pair || self.voters.len() > 2;
        if could_reboot && next.voters.len() == 2 && !next.is_pair && next.fencing.has_watchdog {
            for host in &next.voters {
                let others = self.held.keys().filter(|domain| !self.is_on(domain, host));
                let stall =
                    |domain: &String| Exposure { domain: domain.clone(), lost: Some(host.clone()), gap: Gap::Stall };
                forecast.stops_at_reboot.extend(others.map(stall));
            }
        }
        forecast
    }

    /// What would follow from a change of a volume group. [`Forecast::stops`] also has domains that could not start again.
    #[must_use]
    pub fn forecast_after(&self, loss: &Loss) -> Forecast {
        let (mut next, mut stops) = (self.clone(), BTreeSet::new());
        let mut ends = |domain: &String, volume: &str| {
            if self.held.contains_key(domain) || self.domains.contains_key(domain) {
                stops.insert(Exposure {
                    domain: domain.clone(),
                    lost: None,
                    gap: Gap::Data(whole_name(volume).into()),
                });
            }
        };
        let rehome = |id: &String, home: &mut String| loss.moved.get(id).into_iter().for_each(|to| home.clone_from(to));
        for (domain, copies) in &mut next.copies {
            let gone = Vec::from_iter(copies.extract_if(.., |copy| loss.gone.contains(&copy.id)));
            let is_left = |array: &String| copies.iter().any(|copy| copy.array == *array && copy.is_in_sync());
            gone.iter().filter(|copy| !is_left(&copy.array)).for_each(|copy| ends(domain, &copy.volume));
            copies.iter_mut().for_each(|copy| rehome(&copy.id, &mut copy.home));
        }
        for (domain, singles) in &mut next.singles {
            singles.extract_if(.., |it| loss.gone.contains(&it.id)).for_each(|single| ends(domain, &single.volume));
            singles.iter_mut().for_each(|single| rehome(&single.id, &mut single.home));
        }
        // Most changes concern no domain, and judging a large cluster takes time.
        if next == *self {
            return Forecast::default();
        }
        Forecast { stops: Vec::from_iter(stops), ..self.forecast(&next) }
    }

    /// What would follow if `host` were fenced now, with the domains that it has.
    #[must_use]
    pub fn forecast_fenced(&self, host: &str) -> Forecast {
        let mut forecast = self.forecast_without(host);
        // Hosts in maintenance still vote at this moment.
        forecast.stops = self.stops(&[host], forecast.ends_majority);
        forecast
    }

    fn forecast(&self, next: &Self) -> Forecast {
        let mut forecast = Forecast { ends_majority: self.quorate && !next.quorate, ..Forecast::default() };
        if next.quorate {
            forecast.risks =
                next.clone().exposures_in_detail().difference(&self.clone().exposures_in_detail()).cloned().collect();
        }
        forecast
    }

    /// The running domains that would stop without these hosts.
    fn stops(&self, hosts: &[&str], ends_majority: bool) -> Vec<Exposure> {
        let mut stops = Vec::new();
        for domain in self.held.keys() {
            let stalls = self.fencing.has_watchdog || hosts.iter().any(|host| self.needs_majority(domain, host));
            let data = hosts.iter().flat_map(|host| self.data_gaps(domain, host, true));
            let gaps = data.chain((ends_majority && stalls).then_some(Gap::Stall));
            stops.extend(gaps.map(|gap| Exposure { domain: domain.clone(), lost: None, gap }));
        }
        stops
    }

    fn without(&self, host: &str) -> Self {
        let mut next = self.clone();
        next.switch_off(host);
        if self.is_pair && next.voters.remove(host) {
            next.is_pair = false;
        }
        next.count_votes();
        next
    }

    fn switch_off(&mut self, host: &str) {
        self.held.retain(|_, holder| holder.node != host);
        self.nodes.entry(host.to_owned()).and_modify(|node| node.state = MemberState::Left);
    }

    fn count_votes(&mut self) {
        let (present, needed) = (self.voters.iter().filter(|it| self.is_member(it)).count(), self.voters.len() / 2 + 1);
        (self.quorate, self.has_spare_vote) = (present >= needed, present > needed);
    }
}
