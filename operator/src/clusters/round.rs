//! One reconcile round for one cluster: observe, plan, apply, and publish the status.
//!
//! # Invariants
//!
//! No step of a plan relies on caches. The cached state only shows whether there is work. Before changing anything, the
//! round reads the resource, its objects and the store again.

use std::time::Duration;

use annulus_crds::standby::phases::PROMOTING;
use annulus_crds::{FINALIZER, StorageCluster, StorageClusterStatus};
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::apply::{self, Executor};
use super::events;
use super::model::Observed;
use super::observe::{self, Freshness, facts, observe};
use super::plan::{Plan, Step, plan, without};
use super::status::{describe, restarting, status};
use super::validate::Problem;
use crate::context::Context;
use crate::kubernetes::absence::Find;
use crate::kubernetes::events::publish;
use crate::queue::Key;
use crate::resources::field_managers;
use crate::security;
use crate::stores::Stores;
use crate::text::chain;

/// Delay of the next round after a change.
const SOON: Duration = Duration::from_millis(500);
/// Delay of the next round while a gate is closed.
const WAITING: Duration = Duration::from_secs(2);
/// Delay of the next round when idle. Watches report changed objects, so this only polls the store.
const QUIET: Duration = Duration::from_secs(10);
/// Attempts per round if the map or an object changes between reading it and sending a step. Each move changes the map. With a pause between
/// attempts, a scale-down could finish before the operator manages to cancel it.
const MAX_ATTEMPTS: u32 = 10;
const GONE: Round = Round { again: QUIET, status: None, acted: false };

/// Failure of a round.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Observe(#[from] observe::Error),
    #[error(transparent)]
    Apply(#[from] apply::Error),
    #[error("could not write the status of {name}")]
    Status { name: String, source: Box<kube::Error> },
}

impl Error {
    /// Returns whether the store has seen a newer operator. This operator must then stop.
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Apply(error) if error.is_fenced())
    }
}

/// Result of a successful round.
#[derive(Debug)]
pub struct Round {
    /// Delay of the next round, unless a change triggers it earlier.
    pub again: Duration,
    /// The new status. `None` if the resource is gone.
    pub status: Option<StorageClusterStatus>,
    /// Whether a non-empty plan was applied.
    pub acted: bool,
}

/// Runs one round. `resource` is the cached copy of the cluster.
pub async fn reconcile(
    context: &Context,
    security: &security::State,
    resource: &StorageCluster,
) -> Result<Round, Error> {
    if is_finalized(resource) {
        return Ok(GONE);
    }
    let stores = &*security.client(&context.stores, resource);
    let (observed, problems) = read_state(context, stores, resource, Freshness::Cached).await?;
    let planned = plan(&observed);
    let has_all = apply::has_all(&context.caches, &facts(&observed.cluster, resource), &observed, &planned);
    if planned.is_empty() && has_all && is_finalizer_current(resource, &observed) {
        return publish_status(context, resource, &observed, &planned, &problems, None, false).await;
    }
    for _ in 1..MAX_ATTEMPTS {
        match act(context, stores, resource, false).await {
            Err(Error::Apply(error)) if error.is_outdated() => {}
            result => return result,
        }
    }
    act(context, stores, resource, true).await
}

/// Reads the resource, its objects and the store without caches, plans, and applies the plan. Only the last attempt of a round reports
/// an outdated plan in the status.
async fn act(context: &Context, stores: &dyn Stores, resource: &StorageCluster, is_last: bool) -> Result<Round, Error> {
    let namespace = resource.namespace().unwrap_or_default();
    let api = Api::<StorageCluster>::namespaced(context.client.clone(), &namespace);
    let read = api.find(&resource.name_any()).await;
    let unreadable = |source| observe::Error::List { what: "the StorageCluster", namespace, source: Box::new(source) };
    let Some(resource) = read.map_err(unreadable)?.filter(|now| now.uid() == resource.uid()) else {
        return Ok(GONE);
    };
    if is_finalized(&resource) {
        return Ok(GONE);
    }
    let (mut observed, problems) = read_state(context, stores, &resource, Freshness::Live).await?;
    let mut planned = plan(&observed);
    let executor = Executor { client: &context.client, caches: &context.caches, stores, fence: context.fence };
    let facts = facts(&observed.cluster, &resource);
    let mut done = apply::apply(&executor, &resource, &facts, &observed, &planned).await;
    while let Some(rest) = without_refused(&mut observed, &planned, &done) {
        done = apply::apply(&executor, &resource, &facts, &observed, &rest).await;
        planned = rest;
    }
    match done {
        Ok(()) => events::publish_kept_volumes(&context.recorder, &observed, &planned).await,
        Err(error) if error.is_outdated() && !is_last => return Err(error.into()),
        Err(_) => {}
    }
    if done.is_ok()
        && let Some(step) = &planned.step
    {
        tracing::info!(
            namespace = observed.cluster.namespace,
            cluster = observed.cluster.name,
            step = step.name(),
            "{}",
            describe(step)
        );
        publish(&context.recorder, &resource.object_ref(&()), EventType::Normal, step.name(), &describe(step)).await;
        if matches!(step, Step::Finish) {
            return Ok(Round { again: QUIET, status: None, acted: true });
        }
    }
    let failure = done.as_ref().err().map(explain);
    let is_new =
        |text: &&String| resource.status.as_ref().and_then(|it| it.plan.as_ref()).is_none_or(|it| it.message != **text);
    if let Some(text) = failure.as_ref().filter(is_new) {
        let regarding = resource.object_ref(&());
        if done.as_ref().is_err_and(apply::Error::is_refusal) {
            publish(&context.recorder, &regarding, EventType::Warning, "Refused", text).await;
        } else if let Some(step) = &planned.step {
            let note = format!("{text}. The operator retries this step: {}", describe(step));
            publish(&context.recorder, &regarding, EventType::Warning, "StepFailed", &note).await;
        }
    }
    let round = publish_status(context, &resource, &observed, &planned, &problems, failure.as_deref(), true).await;
    done?;
    round
}

/// Plans again if the store rejected the step.
fn without_refused(observed: &mut Observed, planned: &Plan, done: &Result<(), apply::Error>) -> Option<Plan> {
    let (reason, message) = done.as_ref().err()?.refused_by_store()?;
    let step = planned.step.as_ref()?;
    tracing::info!(
        namespace = observed.cluster.namespace,
        cluster = observed.cluster.name,
        step = step.name(),
        reason,
        "the store rejected the step: {message}"
    );
    without(observed, step, reason, message)
}

async fn read_state(
    context: &Context,
    stores: &dyn Stores,
    resource: &StorageCluster,
    freshness: Freshness,
) -> Result<(Observed, Vec<Problem>), observe::Error> {
    observe(&context.client, &context.caches, stores, &context.defaults, resource, freshness).await
}

/// Returns whether the operator has finished its part of a deletion. Other finalizers may still keep the resource.
fn is_finalized(resource: &StorageCluster) -> bool {
    resource.metadata.deletion_timestamp.is_some() && !resource.finalizers().iter().any(|it| it == FINALIZER)
}

/// Returns whether the resource has the operator's finalizer or must not get it now.
fn is_finalizer_current(resource: &StorageCluster, observed: &Observed) -> bool {
    observed.cluster.deleting || observed.cluster.spec.paused || resource.finalizers().iter().any(|it| it == FINALIZER)
}

/// Updates the metrics. If the status has changed, writes it and publishes events.
async fn publish_status(
    context: &Context,
    resource: &StorageCluster,
    observed: &Observed,
    planned: &Plan,
    problems: &[Problem],
    failure: Option<&str>,
    acted: bool,
) -> Result<Round, Error> {
    let before = resource.status.clone().unwrap_or_default();
    let now = status(observed, planned, problems, failure, &before);
    // Update the metrics first, so that alerts fire even if the status cannot be written.
    let key = Key::new(&observed.cluster.namespace, &observed.cluster.name);
    context.metrics.record_status(&key, &now);
    context.metrics.integrity().record(&key, &now, &observed.cluster.spec.settings);
    context.metrics.roles().record(&key, &now, resource.spec.standby.as_ref());
    context.metrics.record_sidecars(&key, &observed.sidecars, observed.missing_sidecars);
    if now != before {
        // Do not warn that a deleted cluster is unavailable.
        if !observed.is_ending() {
            let is_restart = observed.store_view().is_some_and(|view| restarting(observed, view).1);
            events::publish_changes(&context.recorder, resource, &before, &now, planned, problems, is_restart).await;
        }
        if before.cluster_id.is_none() && now.cluster_id.is_some() && observed.cluster.continues_earlier_store() {
            events::publish_reuse(&context.recorder, resource, observed).await;
        }
        let name = resource.name_any();
        let api = Api::<StorageCluster>::namespaced(context.client.clone(), &observed.cluster.namespace);
        // The security rounds and the backup rounds write these fields.
        let own = StorageClusterStatus { security: None, restore: None, final_backup: None, ..now.clone() };
        let own = StorageClusterStatus { standby: None, hand_over: None, ..own };
        let applied = json!({
            "apiVersion": StorageCluster::api_version(&()), "kind": StorageCluster::kind(&()),
            "metadata": {"name": name}, "status": own,
        });
        let parameters = PatchParams::apply(field_managers::STATUS).force();
        let patched = api.patch_status(&name, &parameters, &Patch::Apply(applied)).await;
        patched.map_err(|source| Error::Status { name, source: Box::new(source) })?;
    }
    let again = match (acted && !planned.is_empty(), &planned.wait) {
        (true, _) => SOON,
        _ if observed.is_service_silent || awaits_role(&now) => SOON,
        // An immediate retry would be rejected again, and watches report most changes that would help.
        (false, Some(_)) if !observed.refused.is_empty() => QUIET,
        (false, Some(_)) => WAITING,
        (false, None) => QUIET,
    };
    Ok(Round { again, status: Some(now), acted: acted && !planned.is_empty() })
}

/// Whether a Job is about to change the role. Applications wait until the status has it.
fn awaits_role(status: &StorageClusterStatus) -> bool {
    status.standby.as_ref().is_some_and(|standby| standby.phase == PROMOTING)
        || status.hand_over.as_ref().is_some_and(|hand_over| hand_over.schedule.is_some())
}

/// Formats an error with its causes and, if known, the remedy.
pub fn explain(error: &apply::Error) -> String {
    let text = chain(error);
    let status = match error {
        apply::Error::Kubernetes { source, .. } => match &**source {
            kube::Error::Api(status) => Some(status),
            _ => None,
        },
        _ => None,
    };
    // Quotas and pod security also return 403, but their messages need no hint.
    let lacks_permission = status.is_some_and(|status| status.code == 403 && status.message.contains(" cannot "));
    if !lacks_permission {
        return text;
    }
    format!(
        "{text}; the operator's role lacks this permission: install the annulus-operator chart that matches the \
     operator's version"
    )
}
