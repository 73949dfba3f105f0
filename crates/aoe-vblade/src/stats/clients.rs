//! Statistics for each client of an export: request counters and latencies.

use std::time::Duration;

use nines_proto::aoe::statistics::Client;
use nines_proto::mac::Mac;

use super::histogram::Histogram;

/// How many clients have an entry of their own. There is a limit because addresses are easily forged.
const MAX_CLIENTS: usize = 64;

/// The index of a client in an export's list. It stays the same as long as the export is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientId(u16);

impl From<ClientId> for u16 {
    fn from(id: ClientId) -> Self {
        id.0
    }
}

/// What is counted for a client.
#[derive(Debug, Clone, Default)]
struct Tally {
    /// The counters. Their name and latency fields stay empty here; `show` fills them in its result.
    counts: Client,
    read_times: Histogram,
    /// The latencies of all other disk requests: writes, flushes and trims.
    change_times: Histogram,
}

impl Tally {
    fn add(&mut self, other: &Self) {
        let sum = &mut self.counts;
        let one = &other.counts;
        sum.reads += one.reads;
        sum.bytes_read += one.bytes_read;
        sum.writes += one.writes;
        sum.bytes_written += one.bytes_written;
        sum.flushes += one.flushes;
        sum.trims += one.trims;
        sum.others += one.others;
        sum.errors += one.errors;
        sum.refused += one.refused;
        sum.duplicates += one.duplicates;
        sum.ignored += one.ignored;
        self.read_times.merge(&other.read_times);
        self.change_times.merge(&other.change_times);
    }

    fn show(&self, client: String) -> Client {
        let read_latency = self.read_times.latency();
        let change_latency = self.change_times.latency();
        Client { client, read_latency, change_latency, ..self.counts.clone() }
    }
}

/// The clients of one export, in the order of their first request. Clients after the first 64 share one entry.
#[derive(Debug, Default)]
pub struct Clients {
    macs: Vec<Mac>,
    /// One entry for each address in `macs`, and one shared entry for all further clients if there are any.
    tallies: Vec<Tally>,
    /// The index of the client that sent the last request. It is checked first, as it usually sends the next one too.
    last: usize,
    /// How many disk requests of all clients are not answered yet.
    queue: u32,
    /// The highest value that `queue` has had.
    queue_most: u32,
}

impl Clients {
    /// Returns the id of a client, and adds an entry if the client is new.
    #[expect(clippy::cast_possible_truncation, reason = "there are 65 at most")]
    pub fn id(&mut self, mac: Mac) -> ClientId {
        if let Some(place) = self.place(mac) {
            self.last = place;
            return ClientId(place as u16);
        }
        if self.macs.len() < MAX_CLIENTS {
            self.macs.push(mac);
            self.tallies.push(Tally::default());
        } else if self.tallies.len() == MAX_CLIENTS {
            self.tallies.push(Tally::default());
        }
        ClientId(self.tallies.len() as u16 - 1)
    }

    /// The index of a client that has an entry of its own. Clients after the first 64 share one entry.
    fn place(&self, mac: Mac) -> Option<usize> {
        if self.macs.get(self.last) == Some(&mac) {
            return Some(self.last);
        }
        self.macs.iter().position(|known| *known == mac)
    }

    fn entry(&mut self, id: ClientId) -> &mut Tally {
        &mut self.tallies[usize::from(id.0)]
    }

    /// What is counted for a client.
    pub fn tally(&mut self, id: ClientId) -> &mut Client {
        &mut self.entry(id).counts
    }

    /// Counts a frame that gets no answer, if its sender has an entry. No entry is created for an ignored frame.
    pub fn ignored(&mut self, mac: Mac) {
        if let Some(place) = self.place(mac) {
            self.tallies[place].counts.ignored += 1;
        }
    }

    /// How many requests for the disk have not been answered yet.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.queue as usize
    }

    /// Counts a new disk request of a client as queued.
    pub fn queue(&mut self, id: ClientId) {
        let tally = self.tally(id);
        tally.queue += 1;
        tally.queue_most = tally.queue_most.max(tally.queue);
        self.queue += 1;
        self.queue_most = self.queue_most.max(self.queue);
    }

    /// Removes an answered or dropped request from the count of queued requests.
    pub fn leave(&mut self, id: ClientId) {
        self.tally(id).queue -= 1;
        self.queue -= 1;
    }

    /// Records the latency of a request.
    pub fn took(&mut self, id: ClientId, read: bool, time: Duration) {
        let tally = self.entry(id);
        let times = if read { &mut tally.read_times } else { &mut tally.change_times };
        times.add(time);
    }

    /// The statistics of each client, in the format of the control socket.
    #[must_use]
    pub fn each(&self) -> Vec<Client> {
        let name = |place: usize| self.macs.get(place).map_or_else(|| "others".to_owned(), Mac::to_string);
        self.tallies.iter().enumerate().map(|(place, tally)| tally.show(name(place))).collect()
    }

    /// The sum of the statistics of all clients.
    #[must_use]
    pub fn together(&self) -> Client {
        let mut sum = Tally::default();
        for tally in &self.tallies {
            sum.add(tally);
        }
        sum.counts.queue = self.queue;
        sum.counts.queue_most = self.queue_most;
        sum.show("all".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sixty_four_clients_have_an_entry_of_their_own_and_the_others_share_one() {
        let mut clients = Clients::default();
        for round in 0..2 {
            for last in 0..100 {
                let id = clients.id(Mac([2, 0, 0, 0, 0, last]));
                assert_eq!(usize::from(id.0), usize::from(last).min(MAX_CLIENTS), "round {round}");
                clients.tally(id).reads += 1;
            }
        }
        let each = clients.each();
        assert_eq!(each.len(), MAX_CLIENTS + 1);
        assert_eq!((each[3].client.as_str(), each[3].reads), ("02:00:00:00:00:03", 2));
        assert_eq!(
            (each[MAX_CLIENTS].client.as_str(), each[MAX_CLIENTS].reads),
            ("others", 2 * (100 - MAX_CLIENTS as u64))
        );
        assert_eq!(clients.together().reads, 200);
    }

    #[test]
    fn the_queue_counts_what_waits_now_and_the_most_that_has_waited() {
        let mut clients = Clients::default();
        let a = clients.id(Mac([2; 6]));
        let b = clients.id(Mac([4; 6]));
        clients.queue(a);
        clients.queue(b);
        clients.leave(a);
        clients.queue(b);
        clients.took(b, true, Duration::from_micros(10));
        let first = &clients.each()[0];
        let all = clients.together();
        assert_eq!((first.queue, first.queue_most, all.queue, all.queue_most), (0, 1, 2, 2));
        assert_eq!((all.read_latency.count, all.change_latency.count), (1, 0));
        clients.ignored(Mac([2; 6]));
        clients.ignored(Mac([6; 6]));
        assert_eq!((clients.each().len(), clients.together().ignored), (2, 1));
    }
}
