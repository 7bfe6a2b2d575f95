//! Text and JSON output of a benchmark.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use annulus_command::exit::Failure;
use annulus_command::output::Format;
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::args::{self, Operation};
use crate::queue::Queue;
use crate::tally::Tally;

/// Width of the longest bar of a histogram.
const BAR: u64 = 40;

/// Results of one run.
#[derive(Debug)]
pub(crate) struct Report<'a> {
    arguments: &'a args::Bench,
    members: usize,
    tally: &'a Tally,
    queue: &'a Queue,
    seconds: f64,
}

impl<'a> Report<'a> {
    pub(crate) fn new(
        arguments: &'a args::Bench,
        members: usize,
        tally: &'a Tally,
        queue: &'a Queue,
        took: Duration,
    ) -> Self {
        Self { arguments, members, tally, queue, seconds: took.as_secs_f64().max(0.001) }
    }

    /// Writes the report to stdout.
    pub(crate) fn write(&self, format: Format) -> Result<(), Failure> {
        let text = match format {
            Format::Text => self.text(if io::stdout().is_terminal() { '█' } else { '#' }),
            Format::Json => format!("{}\n", self.json()),
        };
        let mut out = io::stdout().lock();
        out.write_all(text.as_bytes())?;
        Ok(out.flush()?)
    }

    fn text(&self, block: char) -> String {
        let args::Bench { clients, value, keys, .. } = self.arguments;
        let members = self.members;
        let mut text = format!("{clients} clients, {keys} keys, values of {value} bytes, {members} members\n");
        for (name, histogram) in &self.tally.parts {
            let (count, seconds) = (histogram.len(), self.seconds);
            let rate = count as f64 / seconds;
            let _ = writeln!(text, "\n{name}  {rate:.0}/s  ({count} in {seconds:.1} s)");
            if count == 0 {
                continue;
            }
            let at = |quantile| milliseconds(histogram.value_at_quantile(quantile));
            let (p50, p99, p999, max) = (at(0.5), at(0.99), at(0.999), milliseconds(histogram.max()));
            let _ = writeln!(text, "  p50 {p50}  p99 {p99}  p99.9 {p999}  max {max}");
            let buckets = buckets(histogram);
            let most = buckets.iter().map(|(_, count)| *count).max().unwrap_or(1);
            for (below, count) in buckets {
                let bar = block.to_string().repeat(usize::try_from((count * BAR).div_ceil(most)).unwrap_or(0));
                let line = format!("  below {:>10}  {count:>9}  {bar}", milliseconds(below));
                let _ = writeln!(text, "{}", line.trim_end());
            }
        }
        if self.tally.absent > 0 {
            let _ =
                writeln!(text, "\n{} gets did not find their key (--fill writes all keys first)", self.tally.absent);
        }
        for (times, count) in &self.tally.retried {
            let _ = writeln!(text, "\n{count} requests succeeded on retry {times}");
        }
        text.push_str(&self.contention());
        let errors: Vec<String> = self.tally.errors.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        let errors = if errors.is_empty() { "none".to_owned() } else { errors.join(", ") };
        let _ = writeln!(text, "\nerrors: {errors}");
        if let Some(error) = &self.tally.last_error {
            let _ = writeln!(text, "  last error: {error}");
        }
        text
    }

    /// Formats conflicts and fairness for the workloads with contention.
    fn contention(&self) -> String {
        let mut text = String::new();
        match self.arguments.op {
            Operation::Rmw => {
                let conflicts: u64 = self.tally.conflicts.values().sum();
                let kinds: Vec<_> =
                    self.tally.conflicts.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
                let kinds = if kinds.is_empty() { "none".to_owned() } else { kinds.join(", ") };
                let share = self.tally.succeeded() as f64 / (self.tally.succeeded() + conflicts).max(1) as f64;
                let _ = writeln!(text, "\nconflicts: {kinds} ({:.1} % committed)", share * 100.0);
            }
            Operation::Queue => {
                let Queue { grants, out_of_order, overlapping, .. } = self.queue;
                let _ = writeln!(text, "\n{grants} grants: {out_of_order} out of order, {overlapping} overlapping");
            }
            _ => return text,
        }
        if let Some((fewest, most)) = self.tally.per_loop_range {
            let _ = writeln!(text, "operations per client: min {fewest}, max {most}");
        }
        text
    }

    fn json(&self) -> Value {
        let part = |histogram: &Histogram<u64>| {
            let buckets = buckets(histogram);
            let buckets: Vec<Value> =
                buckets.into_iter().map(|(below, count)| json!({"below_us": below, "count": count})).collect();
            json!({
                "count": histogram.len(),
                "per_second": histogram.len() as f64 / self.seconds,
                "latency_us": {
                    "mean": histogram.mean(),
                    "p50": histogram.value_at_quantile(0.5),
                    "p99": histogram.value_at_quantile(0.99),
                    "p99.9": histogram.value_at_quantile(0.999),
                    "max": histogram.max(),
                },
                "histogram": buckets,
            })
        };
        let parts: serde_json::Map<String, Value> =
            self.tally.parts.iter().map(|(name, histogram)| ((*name).to_owned(), part(histogram))).collect();
        let mut report = json!({
            "clients": self.arguments.clients,
            "keys": self.arguments.keys,
            "value_bytes": self.arguments.value,
            "members": self.members,
            "seconds": self.seconds,
            "operations": parts,
            "per_second": self.tally.succeeded() as f64 / self.seconds,
            "absent": self.tally.absent,
            "retried": self.tally.retried,
            "errors": self.tally.errors,
            "last_error": self.tally.last_error,
        });
        if let Some((fewest, most)) = self.tally.per_loop_range {
            report["of_one_client"] = json!({"fewest": fewest, "most": most});
        }
        if self.arguments.op == Operation::Rmw {
            report["conflicts"] = json!(self.tally.conflicts);
        }
        if self.arguments.op == Operation::Queue {
            let Queue { grants, out_of_order, overlapping, .. } = self.queue;
            report["queue"] = json!({"grants": grants, "out_of_order": out_of_order, "overlapping": overlapping});
        }
        report
    }
}

/// Groups latencies into power-of-two buckets. Returns each exclusive upper bound in microseconds with its count,
/// without leading and trailing empty buckets.
fn buckets(histogram: &Histogram<u64>) -> Vec<(u64, u64)> {
    // No histogram slot spans a power of two, so each latency is counted once.
    let bucket = |exponent: u32| (1 << exponent, histogram.count_between(1 << (exponent - 1), (1 << exponent) - 1));
    let buckets: Vec<(u64, u64)> = (1..=32).map(bucket).collect();
    let first = buckets.iter().position(|(_, count)| *count > 0).unwrap_or(buckets.len());
    let last = buckets.iter().rposition(|(_, count)| *count > 0).map_or(first, |last| last + 1);
    buckets[first..last].to_vec()
}

fn milliseconds(microseconds: u64) -> String {
    let ms = microseconds as f64 / 1000.0;
    let digits = if ms < 10.0 { 3 } else { 1 };
    format!("{ms:.digits$} ms")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_latency_is_in_one_bucket() {
        let mut histogram = Tally::new(Operation::Put).parts.remove(0).1;
        for latency in [1, 2, 3, 900, 1000, 1024, 1_500_000] {
            histogram.record(latency).unwrap();
        }
        let buckets = buckets(&histogram);
        assert_eq!(buckets.iter().map(|(_, count)| count).sum::<u64>(), 7);
        assert_eq!((buckets.first(), buckets.last()), (Some(&(2, 1)), Some(&(1 << 21, 1))));
        histogram.reset();
        assert!(super::buckets(&histogram).is_empty());
    }
}
