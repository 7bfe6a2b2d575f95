//! Problems that a server has reported. Counts all of them, and logs writes with an unknown outcome.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::time::sleep;

use crate::problem::{Kind, Problem};

/// Time for which writes with an unknown outcome are collected before they are logged. When a leader is lost, there can be thousands.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Problems that a server has reported.
#[derive(Debug, Default)]
pub struct ReportedProblems {
    counts: Family<Labels, Counter>,
    unlogged: Arc<Mutex<Unlogged>>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Labels {
    r#type: &'static str,
    cause: &'static str,
}

/// Number of writes with an unknown outcome since the last log line, by cause.
type Unlogged = BTreeMap<&'static str, u64>;

impl ReportedProblems {
    /// Adds the counter to a registry.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "problems",
            "Problems that this server has reported itself, by type and cause",
            self.counts.clone(),
        );
    }

    /// Counts a problem, and logs it if the outcome of a write is unknown. Call it inside a Tokio runtime.
    pub fn report(&self, problem: &Problem) {
        let (kind, cause) = (problem.kind(), problem.cause().unwrap_or_default());
        self.counts.get_or_create(&Labels { r#type: kind.slug(), cause }).inc();
        if kind == Kind::OutcomeUnknown && add(&self.unlogged, cause) {
            let unlogged = Arc::clone(&self.unlogged);
            tokio::spawn(async move {
                sleep(LOG_INTERVAL).await;
                for (cause, writes) in take(&unlogged) {
                    tracing::warn!(cause, writes, "the outcome of writes is unknown");
                }
            });
        }
    }
}

/// Adds a write. Returns whether it is the first one since the last log line.
fn add(unlogged: &Mutex<Unlogged>, cause: &'static str) -> bool {
    let mut unlogged = unlogged.lock().unwrap_or_else(PoisonError::into_inner);
    let is_first = unlogged.is_empty();
    *unlogged.entry(cause).or_default() += 1;
    is_first
}

fn take(unlogged: &Mutex<Unlogged>) -> Unlogged {
    std::mem::take(&mut unlogged.lock().unwrap_or_else(PoisonError::into_inner))
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text;

    use super::*;

    #[tokio::test]
    async fn problems_are_counted_by_type_and_cause() {
        let (mut registry, problems) = (Registry::default(), ReportedProblems::default());
        problems.register(&mut registry);
        let unknown = Problem::new(Kind::OutcomeUnknown, "").because("leader-lost");
        problems.report(&unknown);
        problems.report(&unknown);
        problems.report(&Problem::new(Kind::KeyNotFound, ""));
        let mut written = String::new();
        text::encode(&mut written, &registry).unwrap();
        for line in [
            r#"problems_total{type="outcome-unknown",cause="leader-lost"} 2"#,
            r#"problems_total{type="key-not-found",cause=""} 1"#,
        ] {
            assert!(written.contains(line), "{line}\nin\n{written}");
        }
    }

    #[test]
    fn one_log_line_per_cause_has_the_number_of_writes() {
        let unlogged = Mutex::default();
        let first = ["leader-lost", "no-reply", "leader-lost"].map(|cause| add(&unlogged, cause));
        assert_eq!(first, [true, false, false]);
        assert_eq!(take(&unlogged), BTreeMap::from([("leader-lost", 2), ("no-reply", 1)]));
        assert!(add(&unlogged, "leader-lost"), "the next one starts another line");
    }
}
