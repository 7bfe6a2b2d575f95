//! Deletes restore Jobs whose StorageKeyspace is gone.
//!
//! The resource can't own a Job in another namespace, and its team can remove its finalizer. Such a Job would create a keyspace
//! that no limit has counted.

use std::collections::BTreeSet;

use annulus_crds::labels;
use kube::ResourceExt;

use crate::backups::job::{JOB_LABEL, Task};
use crate::backups::requests::Requests;
use crate::context::Context;
use crate::queue::Key;
use crate::text::chain;

/// Returns whether all requests have succeeded.
pub(super) async fn stop(context: &Context, store: &Key) -> bool {
    if !context.caches.keyspaces.is_complete() {
        return true;
    }
    // The operator may not list Jobs, so it finds them by their pods.
    let mut pods = context.caches.pods.state();
    pods.retain(|it| {
        it.metadata.namespace.as_ref() == Some(&store.namespace)
            && it.labels().get(labels::INSTANCE) == Some(&store.name)
    });
    let names = pods.iter().filter_map(|pod| pod.labels().get(JOB_LABEL));
    let mut names = BTreeSet::from_iter(names.filter(|name| Task::RestoreKeyspace.has_job_name(name)));
    if names.is_empty() {
        return true;
    }
    // A resource can name the store by its alias.
    for resource in context.caches.keyspaces.state() {
        names.remove(&Task::RestoreKeyspace.job_name(&*resource));
    }
    let (requests, mut has_succeeded) = (Requests { context, namespace: &store.namespace }, true);
    for job in names {
        let stopping =
            async { requests.take(requests.run(job, None).await?.and_then(|run| run.stop()).as_ref(), None).await };
        if let Err(error) = stopping.await {
            tracing::warn!(job, error = chain(&error), "the Job of a deleted keyspace can't be deleted; retrying");
            has_succeeded = false;
        }
    }
    has_succeeded
}
