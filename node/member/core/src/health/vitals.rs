//! The message in which a member reports its speed, its fault and its links.

use std::time::Duration;

use annulus_types::id::MemberId;

use crate::codec::{Codec, Reader, Result, Writer, encodings};

/// The format level from which members send vitals and relay frames.
pub const HEALTH_LEVEL: u16 = 16;
/// A member is slow if it needs this multiple of the time of the others.
pub(super) const FACTOR: u32 = 4;
/// A leadership gains little from moving to a disk with slower syncs than this.
const VERY_SLOW_SYNC: Duration = Duration::from_millis(500);
/// Some work counts as one operation, but has several syncs and waits for those of other lanes.
const MAX_SYNCS_IN_SERIES: u32 = 16;

/// The report of one member to all others.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Vitals {
    pub measurements: Measurements,
    pub fault: Option<Fault>,
    /// The members with which the sender lacks a connection in at least one direction.
    pub disconnected: Vec<MemberId>,
    /// The members that it has reached only through a third one for some seconds.
    pub relayed: Vec<MemberId>,
}

/// The speed of a member in the last seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Measurements {
    /// Median time of a sync, if there was one.
    pub sync: Option<Duration>,
    /// Median time of the slowest read of each tick, if there was one.
    pub read: Option<Duration>,
    /// Age of the oldest unfinished sync or read.
    pub unfinished: Duration,
    /// Mean delay of a timer.
    pub cpu_wait: Duration,
    /// CPU time that the process has used per second.
    pub cpu_used: Duration,
    /// Number of pauses of the whole process in the last minutes.
    pub pauses: u32,
    /// Rate of the reads that have reached the device.
    pub reads_per_second: u32,
    /// Median age of the oldest blocked round. A request waits about this time for that lane.
    pub round: Duration,
    /// The highest recent value of `unfinished`. Unlike a median, it shows at once that a disk has become slow.
    pub longest: Duration,
    /// The highest recent age of a round that was using the CPU.
    pub busy_round: Duration,
}

/// The reason why a member should not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    pub cause: Cause,
    /// The measurement of that cause.
    pub took: Duration,
    /// The remaining probation, if the fault has ended.
    pub probation: Option<Duration>,
}

/// The cause of a [`Fault`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    HungDisk,
    SlowDisk,
    SlowReads,
    StarvedCpu,
    Pauses,
    /// Rounds wait for something other than the disk and the CPU, such as swapped memory.
    SlowRounds,
}

impl Vitals {
    pub(super) fn is_hung(&self) -> bool {
        self.fault.and_then(Fault::current_cause) == Some(Cause::HungDisk)
    }
}

impl Measurements {
    /// Whether this disk is much faster than one whose unfinished work has this age. A very slow disk is not, if a series of its
    /// own syncs would take as long.
    pub(super) fn is_much_faster_than(self, age: Duration) -> bool {
        let sync = self.sync.unwrap_or(self.longest);
        self.disk_time() <= age / FACTOR && sync <= VERY_SLOW_SYNC.max(age / MAX_SYNCS_IN_SERIES)
    }

    /// Returns the time of a usual sync, or of the unfinished work if that is longer.
    pub(super) fn disk_time(self) -> Duration {
        self.unfinished.max(self.sync.unwrap_or_default())
    }
}

impl Fault {
    /// Returns the cause, unless the fault has ended.
    pub fn current_cause(self) -> Option<Cause> {
        self.probation.is_none().then_some(self.cause)
    }
}

encodings! {
    struct Vitals {
        measurements: Measurements, fault: Option<Fault>, disconnected: Vec<MemberId>, relayed: Vec<MemberId>,
    }
    struct Measurements {
        sync: Option<Micros>, read: Option<Micros>, unfinished: Micros, cpu_wait: Micros, cpu_used: Micros, pauses: u32,
        reads_per_second: u32, round: Micros, longest: Micros, busy_round: Micros,
    }
    struct Fault { cause: Cause, took: Micros, probation: Option<Micros> }
    enum Cause { 1 => HungDisk, 2 => SlowDisk, 3 => SlowReads, 4 => StarvedCpu, 5 => Pauses, 6 => SlowRounds, }
}

/// A duration in microseconds.
struct Micros;

impl Codec<Duration> for Micros {
    fn write(writer: &mut Writer, time: &Duration) {
        writer.u64(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    fn read(reader: &mut Reader) -> Result<Duration> {
        reader.u64().map(Duration::from_micros)
    }
}
