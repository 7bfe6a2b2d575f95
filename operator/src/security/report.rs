//! `status.security` of a StorageCluster, and its events. The main round derives the condition SecurityReady from it.

use annulus_access::{Clients, MemberTlsStep};
use annulus_crds::StorageCluster;
use annulus_crds::security::{SecurityStatus, audience};
use k8s_openapi::jiff::Timestamp;
use kube::Resource;
use kube::api::{Patch, PatchParams};
use kube::runtime::events::{EventType, Recorder};
use serde_json::{Value, json};

use super::blocker::{Blocker, Reason, listed};
use super::namespaces::Namespaces;
use super::objects::Objects;
use super::state::Memory;
use crate::custom_resources::security_settings::Settings;
use crate::kubernetes::events;
use crate::resources::field_managers;
use crate::text::shortened;

const MAX_MESSAGE_BYTES: usize = 2048;
const MAX_MESSAGES: usize = 3;

/// The status for this policy version and its settings, and the most urgent reason why the spec is not in effect.
pub(super) fn status(
    objects: &Objects<'_>,
    memory: &Memory,
    version: u64,
    settings: Settings,
    mut blockers: Vec<Blocker>,
    namespaces: &Namespaces,
) -> (SecurityStatus, Option<Reason>) {
    let (spec, members_behind) = (&objects.resource.spec, memory.members.behind(version));
    let wanted = Settings::of_spec(spec, settings.clients);
    if blockers.is_empty() {
        blockers.extend(difference(wanted, settings, spec.paused));
    }
    if !members_behind.is_empty() {
        let message = format!("version {version} of the policy is not confirmed by {}", listed(&members_behind));
        blockers.push(Reason::MembersBehind.because(message));
    }
    blockers.sort_by_key(|blocker| blocker.reason);
    let reason = blockers.first().map(|blocker| blocker.reason);
    let exists = blockers.iter().all(|blocker| blocker.reason != Reason::NotMade);
    let mut messages: Vec<String> = blockers.into_iter().take(MAX_MESSAGES).map(|blocker| blocker.message).collect();
    if exists && (wanted.clients, settings.clients) == (Clients::Authenticated, Clients::Open) {
        messages.insert(0, "the store is still Open, so every client can read and change all keys".to_owned());
    }
    let (installed, rotation) = (memory.certificates.installed.as_ref(), memory.certificates.rotation());
    let unconfirmed = installed.map(|installed| memory.members.unconfirmed(installed)).unwrap_or_default();
    if rotation.is_some() && !unconfirmed.is_empty() {
        messages.push(format!("the CA rotation is waiting for {}", listed(&unconfirmed)));
    }
    let in_use = memory.members.reports(None).filter_map(|report| report.expires_at);
    let issuer_s = installed.and_then(|installed| installed.issuer_expires_s());
    // The operator adds a new CA at the end. The bundle of another issuer can have any order.
    let newest_ca_s = installed.and_then(|it| Some(it.authorities().last()?.not_after_s));
    let ca_s = issuer_s.filter(|_| objects.resource.spec.tls.issuer_ref.is_some()).or(newest_ca_s);
    let time = |time_s| Timestamp::from_second(time_s).ok().map(|time| time.to_string());
    let status = SecurityStatus {
        observed_generation: objects.resource.metadata.generation.unwrap_or_default(),
        clients: settings.clients.into(),
        tls_clients: settings.client_tls.into(),
        tls_members: settings.members.into(),
        audience: audience(objects.name, objects.namespace),
        policy_version: i64::try_from(version).unwrap_or(i64::MAX),
        members_behind,
        certificate_expires: in_use
            .chain(installed.map(|it| it.certificate.not_after_s))
            .chain(issuer_s)
            .min()
            .and_then(time),
        ca_expires: ca_s.and_then(time),
        ca_rotation: rotation.map(str::to_owned),
        namespace_uids: namespaces.uids.clone(),
        unconfirmed_namespaces: namespaces.unconfirmed.clone(),
        waits_for: reason.map(Reason::name).unwrap_or_default(),
        message: shortened(&messages.join("; "), MAX_MESSAGE_BYTES),
    };
    (status, reason)
}

fn difference(wanted: Settings, current: Settings, is_paused: bool) -> Option<Blocker> {
    if wanted == current {
        None
    } else if is_paused {
        Some(Reason::Paused.because("spec.paused is true; the new settings apply when it is false"))
    } else if current.members == MemberTlsStep::Required && wanted.members < current.members {
        Some(
            Reason::InvalidSpec
                .because("tls.members is already Required, which can't be reverted: remove spec.tls.members"),
        )
    } else {
        Some(Reason::StepWaits.because(format!(
            "the new settings are being applied step by step; tls.members is now {}",
            current.members
        )))
    }
}

/// Writes the status if it has changed.
pub(super) async fn publish(
    objects: &Objects<'_>,
    recorder: &Recorder,
    pruned: &mut Option<SecurityStatus>,
    now: SecurityStatus,
    reason: Option<Reason>,
) -> kube::Result<()> {
    let recorded = objects.resource.status.as_ref().and_then(|status| status.security.as_ref());
    let before = recorded.or(pruned.as_ref()).cloned().unwrap_or_default();
    if before == now {
        return Ok(());
    }
    // With an older CRD, an apply fails, while a merge patch is only pruned. It needs null to remove a field.
    let mut fields = json!(now);
    for key in [
        "membersBehind",
        "certificateExpires",
        "caExpires",
        "caRotation",
        "unconfirmedNamespaces",
        "waitsFor",
        "message",
    ] {
        fields[key] = fields.get(key).cloned().unwrap_or(Value::Null);
    }
    for forgotten in before.namespace_uids.keys().filter(|name| !now.namespace_uids.contains_key(*name)) {
        fields["namespaceUids"][forgotten] = Value::Null;
    }
    let patch = json!({"metadata": {"uid": objects.resource.metadata.uid}, "status": {"security": fields}});
    let parameters = PatchParams { field_manager: Some(field_managers::SECURITY.to_owned()), ..PatchParams::default() };
    let api = objects.api::<StorageCluster>(objects.namespace);
    let written = api.patch_status(objects.name, &parameters, &Patch::Merge(patch)).await?;
    let regarding = objects.resource.object_ref(&());
    if reason.is_some_and(|reason| !reason.is_temporary() && reason != Reason::Hibernated)
        && now.waits_for != before.waits_for
    {
        events::publish(recorder, &regarding, EventType::Warning, &now.waits_for, &now.message).await;
    }
    let describe = |it: &SecurityStatus| {
        format!(
            "security.clients is {:?}, tls.clients is {:?}, tls.members is {:?}",
            it.clients, it.tls_clients, it.tls_members
        )
    };
    if now.policy_version > 0 && describe(&now) != describe(&before) {
        events::publish(recorder, &regarding, EventType::Normal, "SecurityChanged", &describe(&now)).await;
    }
    *pruned = written.status.is_none_or(|status| status.security.is_none()).then_some(now);
    Ok(())
}
