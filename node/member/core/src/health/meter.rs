//! Summarises the samples of the last seconds.

use std::collections::VecDeque;
use std::time::Duration;

use crate::health::vitals::Measurements;
use crate::time::Instant;

/// Time between two samples. It is shorter than the 100 ms after which Linux gives a throttled process new CPU time.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// Age up to which samples count for a median.
const MEDIAN_WINDOW: Duration = Duration::from_secs(5);
/// Number of samples that count for a mean. After a pause, a period would have too few.
const MEAN_SAMPLES: u32 = 60;
/// A timer that is late by this time shows a pause of the process.
const PAUSE: Duration = Duration::from_millis(400);
const PAUSE_WINDOW: Duration = Duration::from_secs(120);

/// The measurements of a runtime since its previous sample.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// Mean time of the syncs of the WALs that have finished.
    pub sync: Option<Duration>,
    /// Time of the slowest read that has finished.
    pub read: Option<Duration>,
    /// Number of finished reads that no cache of this machine has served.
    pub device_reads: u32,
    /// Age of the oldest round that waits for something other than a read or a CPU.
    pub round: Duration,
    /// Age of the oldest round that uses a CPU or waits for one.
    pub busy_round: Duration,
    /// Age of the oldest unfinished sync or read.
    pub unfinished: Duration,
    /// Delay of the timer of this sample.
    pub cpu_wait: Duration,
    pub cpu_used: Duration,
}

impl Sample {
    /// Whether the process has just continued after a pause.
    pub(super) fn is_pause(&self) -> bool {
        self.cpu_wait >= PAUSE
    }
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    syncs: Window,
    reads: Window,
    rounds: Window,
    latest: VecDeque<Sample>,
    /// The end and the length of each pause.
    pauses: VecDeque<(Instant, Duration)>,
}

impl Meter {
    /// Adds a sample. Removes the time of pauses from it, because the disk has not caused that.
    pub(super) fn add(&mut self, now: Instant, sample: &mut Sample) -> Measurements {
        self.pauses.extend(sample.is_pause().then_some((now, sample.cpu_wait)));
        while self.pauses.pop_front_if(|(at, _)| now.since(*at) >= PAUSE_WINDOW).is_some() {}
        let running = |time: Duration| {
            // A pause can have begun at any time after the previous sample.
            let overlap = |(end, length): &(Instant, Duration)| {
                time.saturating_sub(now.since(*end)).min(*length + SAMPLE_INTERVAL)
            };
            time.saturating_sub(self.pauses.iter().map(overlap).sum())
        };
        (sample.sync, sample.read) = (sample.sync.map(running), sample.read.map(running));
        (sample.unfinished, sample.round) = (running(sample.unfinished), running(sample.round));
        sample.busy_round = running(sample.busy_round);
        self.latest.truncate(MEAN_SAMPLES as usize - 1);
        self.latest.push_front(*sample);
        let sum = |of: fn(&Sample) -> Duration| self.latest.iter().map(of).sum::<Duration>();
        let period = sum(|sample| SAMPLE_INTERVAL + sample.cpu_wait);
        let device_reads: u128 = self.latest.iter().map(|sample| u128::from(sample.device_reads)).sum();
        Measurements {
            sync: self.syncs.add(now, sample.sync),
            read: self.reads.add(now, sample.read),
            unfinished: sample.unfinished,
            cpu_wait: sum(|sample| sample.cpu_wait.min(PAUSE)) / MEAN_SAMPLES,
            cpu_used: sum(|sample| sample.cpu_used).div_f64(period.as_secs_f64()),
            pauses: u32::try_from(self.pauses.len()).unwrap_or(u32::MAX),
            reads_per_second: u32::try_from(device_reads * 1000 / period.as_millis()).unwrap_or(u32::MAX),
            round: self.rounds.add(now, Some(sample.round)).unwrap_or_default(),
            longest: self.latest.iter().map(|sample| sample.unfinished).max().unwrap_or_default(),
            busy_round: self.latest.iter().map(|sample| sample.busy_round).max().unwrap_or_default(),
        }
    }
}

#[derive(Debug, Default)]
struct Window {
    samples: VecDeque<(Instant, Duration)>,
    sorted: Vec<Duration>,
}

impl Window {
    /// Adds a sample, and returns the median.
    fn add(&mut self, now: Instant, sample: Option<Duration>) -> Option<Duration> {
        while let Some((_, old)) = self.samples.pop_front_if(|(at, _)| now.since(*at) >= MEDIAN_WINDOW) {
            self.sorted.remove(self.sorted.partition_point(|time| *time < old));
        }
        if let Some(new) = sample {
            self.samples.push_back((now, new));
            self.sorted.insert(self.sorted.partition_point(|time| *time < new), new);
        }
        self.sorted.get(self.sorted.len() / 2).copied()
    }
}
