//! Forecasts what would happen to the guests if a command took a host, a vote, a disk or a copy away, so that the command can
//! warn or refuse. The change is made in a clone of the situation, which is then checked by [`Situation::exposures`].

use std::collections::BTreeSet;
use std::mem::discriminant;

use nines_proto::ctl::{Fences, Member, MemberState, Role, Status};
use nines_proto::records::Loss;
use nines_proto::records::mirrors::whole_name;

use crate::exposure::{Exposure, Gap};
use crate::place::Board;
use crate::situation::Situation;

/// The consequences of one change.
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
    /// The fence devices of all nodes, also of those that do not vote.
    pub fences: Fences,
}

/// See [`Situation::possible_heirs`]. A node of 0.6 neither gives a vote nor takes one, and any member may come to lead.
pub(crate) fn possible_heirs(status: &Status) -> BTreeSet<String> {
    let members = || status.members.iter().filter(|member| member.state == MemberState::Member);
    if !status.quorate || status.pair || members().any(Member::is_before_0_7) {
        return BTreeSet::new();
    }
    let heirs = members().filter(|member| member.role == Role::Voter && member.votes > 0 && !member.witness);
    heirs.map(|member| member.name.clone()).collect()
}

impl Forecast {
    /// Drops what follows only from the loss of the majority, because the host hands its vote over.
    pub fn keep_majority(&mut self) {
        self.stops.retain(|stop| stop.gap != Gap::Stall);
        self.ends_majority = false;
    }

    /// What would follow, in sentences: one for each kind of trouble, the worst first.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines = summary(&self.stops);
        if let Some(first) = self.stops_at_reboot.first() {
            let host = first.lost.as_deref().unwrap_or_default();
            lines.push(format!("each reboot of {host} takes the majority, which stops {}", first.domain));
        }
        if self.ends_majority && self.stops.iter().all(|stop| stop.gap != Gap::Stall) {
            lines.push("the other hosts have no majority, so no domain can start, move or fail over".into());
        }
        lines.extend(summary(&self.risks));
        lines
    }
}

/// One line for each kind of gap.
fn summary(exposures: &[Exposure]) -> Vec<String> {
    let mut all: Vec<_> = exposures.iter().collect();
    all.sort_by_key(|exposure| &exposure.gap);
    let line = |kind: &[&Exposure]| match kind.iter().map(|it| &it.domain).collect::<BTreeSet<_>>().len() {
        1 => kind[0].to_string(),
        domains => format!("{} and {} more", kind[0], domains - 1),
    };
    all.chunk_by(|a, b| discriminant(&a.gap) == discriminant(&b.gap)).map(line).collect()
}

fn data_loss(domain: &str, volume: &str) -> Exposure {
    Exposure { domain: domain.into(), lost: None, gap: Gap::Data(whole_name(volume).into()) }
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
        self.stops(&[host], self.has_last_vote(host))
    }

    /// Whether the others have no majority without `host`.
    fn has_last_vote(&self, host: &str) -> bool {
        let present = self.present_voters();
        let going = self.going_before(host).len();
        let is_spare = self.has_spare_vote && (going == 0 || present - going > self.majority());
        // The host of a pair that leaves gives up its vote.
        self.is_member(host) && self.voters.contains(host) && !is_spare && !self.is_pair
    }

    /// The domains that are about to start on an idle host, but never will if `host` goes first: a vote is handed only to
    /// a host that has a guest already.
    #[must_use]
    pub fn starts_that_need_vote_of(&self, host: &str) -> Vec<&str> {
        if !self.has_last_vote(host) || self.hands_vote_over(host) {
            return Vec::new();
        }
        let board = Board::new(self);
        let is_heir = |node: &str| node != host && self.possible_heirs.contains(node);
        let placeable = self
            .waiting()
            .filter(|(domain, enrolment)| board.choose_except(domain, enrolment, |node| !is_heir(node)).is_some());
        placeable.map(|(domain, _)| domain).collect()
    }

    /// Whether `host` would hand its vote over if it shut down or left, and the others needed it. This foretells what
    /// cluster-join does, and errs towards no.
    #[must_use]
    pub fn hands_vote_over(&self, host: &str) -> bool {
        let has_guest = |heir: &str| self.held.keys().any(|domain| self.is_on(domain, heir));
        self.possible_heirs.iter().any(|heir| heir != host && has_guest(heir))
    }

    /// The other voters that are still members, but count as gone when `host` asks: they are in maintenance, and may be
    /// switched off at any time. The older record goes first, so that two hosts do not wait for each other.
    #[must_use]
    pub fn going_before(&self, host: &str) -> Vec<&str> {
        // The revision at which the host's maintenance was recorded. A host without one comes last.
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
        let removed: Vec<_> = self.nodes.keys().map(String::as_str).filter(|name| !stays(name)).collect();
        let mut next = self.clone();
        for host in &removed {
            next.switch_off(host);
        }

        // A node gets its vote only when it has caught up.
        let votes = |name: &&String| self.voters.contains(*name) || self.is_member(name);
        next.voters = layout.voters.iter().filter(votes).cloned().collect();
        let is_larger = layout.voters.len() > 2 || (self.is_pair && layout.fences.nodes.len() > 2);
        next.is_pair = next.voters.len() == 2 && (layout.two_node || is_larger);
        next.count_votes();
        next.learn_fencing(&layout.fences, is_person);

        let mut forecast = self.forecast(&next);
        let members: Vec<_> = removed.into_iter().filter(|host| self.is_member(host)).collect();
        forecast.stops = self.stops(&members, forecast.ends_majority);
        let could_reboot = self.is_pair || self.voters.len() > 2;
        if could_reboot && next.voters.len() == 2 && !next.is_pair && next.fencing.has_watchdog {
            for host in &next.voters {
                for domain in self.held.keys().filter(|domain| !self.is_on(domain, host)) {
                    let stall = Exposure { domain: domain.clone(), lost: Some(host.clone()), gap: Gap::Stall };
                    forecast.stops_at_reboot.push(stall);
                }
            }
        }
        forecast
    }

    /// What would follow from a change of a volume group. [`Forecast::stops`] also has domains that could not start again.
    #[must_use]
    pub fn forecast_after(&self, loss: &Loss) -> Forecast {
        let mut next = self.clone();
        let mut stops = next.apply_loss(loss);
        stops.retain(|stop| self.held.contains_key(&stop.domain) || self.domains.contains_key(&stop.domain));
        // Most changes concern no domain, and checking a large cluster takes time.
        if next == *self {
            return Forecast::default();
        }
        Forecast { stops: stops.into_iter().collect(), ..self.forecast(&next) }
    }

    /// Removes the volumes that are gone, and gives moved ones their new homes. Returns the domains that lose data.
    fn apply_loss(&mut self, loss: &Loss) -> BTreeSet<Exposure> {
        let mut stops = BTreeSet::new();
        for (domain, copies) in &mut self.copies {
            let gone: Vec<_> = copies.extract_if(.., |copy| loss.gone.contains(&copy.id)).collect();
            for lost in gone {
                if !copies.iter().any(|copy| copy.array == lost.array && copy.is_in_sync()) {
                    stops.insert(data_loss(domain, &lost.volume));
                }
            }
            for copy in copies {
                if let Some(home) = loss.moved.get(&copy.id) {
                    copy.home.clone_from(home);
                }
            }
        }
        for (domain, singles) in &mut self.singles {
            for lost in singles.extract_if(.., |single| loss.gone.contains(&single.id)) {
                stops.insert(data_loss(domain, &lost.volume));
            }
            for single in singles {
                if let Some(home) = loss.moved.get(&single.id) {
                    single.home.clone_from(home);
                }
            }
        }
        stops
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
            let after = next.clone().exposures_in_detail();
            let before = self.clone().exposures_in_detail();
            forecast.risks = after.difference(&before).cloned().collect();
        }
        forecast
    }

    /// The running domains that would stop without these hosts.
    fn stops(&self, hosts: &[&str], ends_majority: bool) -> Vec<Exposure> {
        let mut stops = Vec::new();
        for domain in self.held.keys() {
            let stalls = self.fencing.has_watchdog || hosts.iter().any(|host| self.needs_majority(domain, host));
            let in_doubt = true;
            let mut gaps: Vec<_> = hosts.iter().flat_map(|host| self.data_gaps(domain, host, in_doubt)).collect();
            if ends_majority && stalls {
                gaps.push(Gap::Stall);
            }
            stops.extend(gaps.into_iter().map(|gap| Exposure { domain: domain.clone(), lost: None, gap }));
        }
        stops
    }

    fn without(&self, host: &str) -> Self {
        let mut next = self.clone();
        next.switch_off(host);
        if self.is_pair && self.voters.contains(host) {
            next.voters.remove(host);
            next.is_pair = false;
        }
        next.count_votes();
        next
    }

    fn switch_off(&mut self, host: &str) {
        self.held.retain(|_, holder| holder.node != host);
        if let Some(node) = self.nodes.get_mut(host) {
            node.state = MemberState::Left;
        }
    }

    fn count_votes(&mut self) {
        self.quorate = self.present_voters() >= self.majority();
        self.has_spare_vote = self.present_voters() > self.majority();
    }

    fn present_voters(&self) -> usize {
        self.voters.iter().filter(|voter| self.is_member(voter)).count()
    }

    fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}
