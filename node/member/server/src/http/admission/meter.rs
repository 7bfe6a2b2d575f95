//! Counts the work that follows the start of a response for `top`: the events of a watch, and the pages of a range or a snapshot.

use std::sync::Arc;
use std::time::Instant;

use crate::activity::sample::{Origin, Sample, Work};
use crate::activity::sampler::Sampler;
use crate::http::state::resources::Resources;

thread_local! {
    /// Separate from that of the requests, so that many watches don't make their sample smaller.
    static SAMPLER: Sampler = Sampler::new(Instant::now(), rand::random());
}

/// The client of a stream. Unlike a visit, it can outlive the handler.
pub(crate) struct Meter {
    pub(super) resources: Arc<Resources>,
    pub(super) origin: Origin,
}

impl Meter {
    /// Counts one part of the stream, which has this work. `count` gets the keyspace, and runs only for a sample or a large part.
    pub(crate) fn count(&self, work: Work, count: impl FnOnce(&mut Sample, Option<&str>)) {
        if work.keys == 0 && work.bytes == 0 {
            return;
        }
        let now = Instant::now();
        let mut sample = Sample::of_part(SAMPLER.with(|sampler| sampler.weight(now)));
        if sample.announce(work) {
            count(&mut sample, self.origin.keyspace.as_deref());
            sample.record(&self.resources.activity.top, now, &self.origin, false);
        }
    }
}
