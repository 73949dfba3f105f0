//! A latency histogram. Each power of two is divided into eight buckets. So a percentile is off by at most a sixteenth,
//! and the histogram is small enough to keep one for every client.

use std::time::Duration;

use nines_proto::aoe::statistics::Latency;

/// The narrowest bucket is 2^`FINEST` nanoseconds wide.
const FINEST: u32 = 7;
/// Each power of two is divided into 2^`STEPS` buckets.
const STEPS: u32 = 3;
/// The histogram covers times up to 2^`POWERS` times the narrowest bucket, which is nine minutes. Longer times are
/// counted in the last bucket.
const POWERS: u32 = 32;
/// The number of buckets in each power of two.
const ROW: usize = 1 << STEPS;
const ROWS: usize = (POWERS - STEPS + 1) as usize;

/// A histogram of request latencies. Memory is allocated only for the powers of two that occur, so that a client with
/// few requests needs little. There may be many such clients, because Ethernet addresses are easily forged.
#[derive(Debug, Clone, Default)]
pub struct Histogram {
    /// For each power of two, its index in `rows` plus 1. 0 means that no row is allocated.
    row_numbers: [u8; ROWS],
    /// The counts of the buckets, in one row for each power of two that has occurred.
    rows: Vec<[u64; ROW]>,
    /// The longest latency, in nanoseconds.
    longest: u64,
}

impl Histogram {
    /// Records one latency.
    pub fn add(&mut self, time: Duration) {
        let nanoseconds = time.as_secs().saturating_mul(1_000_000_000).saturating_add(time.subsec_nanos().into());
        let bucket = bucket(nanoseconds);
        let row = self.row(bucket / ROW);
        row[bucket % ROW] += 1;
        self.longest = self.longest.max(nanoseconds);
    }

    fn row(&mut self, power: usize) -> &mut [u64; ROW] {
        if self.row_numbers[power] == 0 {
            self.open(power);
        }
        &mut self.rows[usize::from(self.row_numbers[power]) - 1]
    }

    /// Adds a row for a power of two. That happens only a few times for each client.
    #[cold]
    #[expect(clippy::cast_possible_truncation, reason = "there are 30 rows at most")]
    fn open(&mut self, power: usize) {
        self.rows.push([0; ROW]);
        self.row_numbers[power] = self.rows.len() as u8;
    }

    /// The number and the count of each bucket that has a row, in the order of the times.
    fn counts(&self) -> impl Iterator<Item = (usize, u64)> {
        let kept = self.row_numbers.iter().enumerate().filter(|(_, place)| **place > 0);
        kept.flat_map(|(power, place)| {
            let row = self.rows[usize::from(*place) - 1];
            row.into_iter().enumerate().map(move |(step, count)| (power * ROW + step, count))
        })
    }

    /// Adds the counts of another histogram.
    pub fn merge(&mut self, other: &Self) {
        for (bucket, count) in other.counts() {
            self.row(bucket / ROW)[bucket % ROW] += count;
        }
        self.longest = self.longest.max(other.longest);
    }

    /// The number of requests, and the percentiles and the maximum of their times.
    #[must_use]
    pub fn latency(&self) -> Latency {
        let count = self.counts().map(|(_, count)| count).sum();
        Latency {
            count,
            p50_ns: self.percentile(count, 500),
            p99_ns: self.percentile(count, 990),
            p999_ns: self.percentile(count, 999),
            max_ns: self.longest,
        }
    }

    /// A percentile: this many `thousandths` of all requests took no longer than the returned time.
    fn percentile(&self, count: u64, thousandths: u64) -> u64 {
        // If the product overflows, divide first. With so many requests the rounding error does not matter.
        let wanted =
            count.checked_mul(thousandths).map_or(count / 1000 * thousandths, |product| product.div_ceil(1000));
        let mut seen = 0;
        for (number, in_bucket) in self.counts() {
            seen += in_bucket;
            if seen >= wanted && in_bucket > 0 {
                return middle(number).min(self.longest);
            }
        }
        0
    }
}

/// The number of the bucket that counts this time.
fn bucket(nanoseconds: u64) -> usize {
    let value = nanoseconds >> FINEST;
    let Some(power) = value.checked_ilog2().filter(|power| *power >= STEPS) else {
        return usize::try_from(value).unwrap_or(0);
    };
    let shift = power - STEPS;
    let step = usize::try_from(value >> shift).unwrap_or(0);
    // `step` is from 8 to 15, because it includes the leading bit. So buckets 0 to 7 stay free for the shortest times.
    (((shift as usize) << STEPS) + step).min(ROWS * ROW - 1)
}

/// The time in the middle of a bucket, in nanoseconds.
fn middle(number: usize) -> u64 {
    let (shift, step) = if number < ROW { (0, number) } else { (number / ROW - 1, number % ROW + ROW) };
    ((2 * step as u64 + 1) << shift) << (FINEST - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn histogram(times: &[u64]) -> Histogram {
        let mut histogram = Histogram::default();
        times.iter().for_each(|time| histogram.add(Duration::from_nanos(*time)));
        histogram
    }

    #[test]
    fn without_requests_all_times_are_0() {
        assert_eq!(Histogram::default().latency(), Latency::default());
    }

    #[test]
    fn memory_grows_with_the_number_of_powers_of_two() {
        assert_eq!(Histogram::default().rows.capacity(), 0);
        let one = histogram(&[100_000; 9]);
        assert_eq!((one.rows.len(), one.latency().count), (1, 9));
        let all = histogram(&std::array::from_fn::<u64, 64, _>(|power| 1 << power));
        assert_eq!((all.rows.len(), all.latency().count), (ROWS, 64));
    }

    #[test]
    fn the_maximum_is_exact() {
        let latency = histogram(&[u64::MAX, 5_000_000]).latency();
        assert_eq!((latency.count, latency.max_ns), (2, u64::MAX));
        assert_eq!(histogram(&[1]).latency().p999_ns, 1);
    }

    proptest! {
        #[test]
        fn percentiles_are_near_those_of_the_times(
            mut times in proptest::collection::vec(0_u64..200_000_000_000, 1..400),
            cut in 0_u32..38,
        ) {
            times.iter_mut().for_each(|time| *time >>= cut);
            let halves = times.split_at(times.len() / 2);
            let mut merged = histogram(halves.0);
            merged.merge(&histogram(halves.1));
            prop_assert!(merged.counts().eq(histogram(&times).counts()));
            times.sort_unstable();
            let latency = merged.latency();
            for (thousandths, told) in [(500, latency.p50_ns), (990, latency.p99_ns), (999, latency.p999_ns)] {
                let exact = times[(times.len() * thousandths).div_ceil(1000) - 1];
                prop_assert!(told.abs_diff(exact) <= exact / 8 + 128, "{} for {}", told, exact);
            }
        }
    }
}
