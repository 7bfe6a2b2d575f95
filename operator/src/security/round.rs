//! One security round for one store: Secrets, members, policy, certificates, status. A failure of one part does not stop the others.

use std::sync::Arc;
use std::time::Duration;

use annulus_access::{AuditRules, Clients, LimitRules, MemberTlsStep, VersionedPolicy};
use annulus_crds::security::{admin_service_account, ca_config_map, split_reference};
use annulus_crds::{StorageAccess, StorageCluster, StorageKeyspace, annotations};
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use kube::runtime::events::EventType;
use kube::runtime::reflector::ObjectRef;
use kube::{Client, Resource};

use super::access_status::{self, Finding};
use super::blocker::{Blocker, Reason};
use super::discovery::Signer;
use super::keyspace_secrets::Inputs;
use super::limits::{Ceilings, lower_ceilings};
use super::limits_and_audit::Wanted;
use super::namespaces::Namespaces;
use super::objects::{Objects, annotation, is_managed};
use super::policy::Parts;
use super::request::Request;
use super::state::{Memory, SecretsRead, State};
use super::tokens::Tokens;
use super::verdict::Verdict;
use super::{all_keyspaces, authority, bundles, keyspace_rules, report, rules};
use crate::context::Context;
use crate::custom_resources::hibernation::hibernates;
use crate::custom_resources::keyspaces::{has_access, store_of};
use crate::custom_resources::roles;
use crate::custom_resources::security_settings::{self, Settings};
use crate::kubernetes::caches::Caches;
use crate::kubernetes::events;
use crate::queue::{Key, Outcome};
use crate::rotation::Step;
use crate::stores::{self, NodeAddress, Stores};
use crate::text::chain;

/// Time until the next round while the store is expected to change.
const SOON: Duration = Duration::from_millis(700);
/// Replaces [`SOON`] once the status has not changed for [`STALLED_AFTER_S`].
const STALLED: Duration = Duration::from_secs(3);
const STALLED_AFTER_S: u64 = 10;
/// Time until the next round while the user has to act.
const WAITING: Duration = Duration::from_secs(10);
const QUIET: Duration = Duration::from_secs(30);
/// Secrets are polled, because a watch needs the permission to list all of them.
const READ_INTERVAL_S: u64 = 60;
const RETRY_INTERVAL_S: u64 = 5;

/// Runs one security round. The store does not have to exist.
pub async fn reconcile(context: &Context, state: &State, key: &Key) -> Outcome {
    let (Key { namespace, name }, now) = (key, (context.defaults.clock)());
    let stores = context.caches.clusters.state();
    let Some(resource) = context.caches.clusters.get(&ObjectRef::new(name).within(namespace)) else {
        state.forget(key);
        if roles::serving(&stores, key).is_some() {
            return Outcome::Again(QUIET);
        }
        let all = accesses(&context.caches, std::slice::from_ref(key));
        if context.caches.clusters.is_complete() {
            let findings = all.iter().map(|access| (&**access, Finding::without_store(name, namespace)));
            access_status::publish(&context.client, findings.collect(), now).await;
        }
        return if all.is_empty() { Outcome::Gone } else { Outcome::Again(WAITING) };
    };
    if !is_managed(&resource) {
        return Outcome::Again(QUIET);
    }
    let mut namespaces = Namespaces::check(&context.client, &stores, &resource).await;
    let (resource, mut blockers) = (namespaces.restrict(resource), std::mem::take(&mut namespaces.blockers));
    let mut keyspaces = Vec::from_iter(roles::names(&resource).iter().flat_map(|it| context.caches.keyspaces_of(it)));
    keyspaces.retain(|keyspace| has_access(&resource, keyspace));
    let request = Request::new(name, namespace, &resource.spec.tls, &mut blockers);
    let request = request.with_alias(resource.spec.alias.as_deref(), namespace);
    let ca_owner = roles::ca_owner(&stores, &resource);
    let mut round = Round {
        context,
        state,
        objects: Objects::new(&context.client, &resource, &context.defaults.operator_namespace),
        store_id: resource.status.as_ref().and_then(|status| status.cluster_id.as_deref()),
        request: Request { has_keyspaces: !keyspaces.is_empty(), ca_owner, ..request },
        served: roles::served_names(&stores, &resource),
        keyspaces: context.caches.keyspaces.is_complete().then_some(keyspaces),
        wanted: Settings::wanted(&resource),
        namespaces,
        memory: state.replace(&resource, Memory::default()),
        blockers,
        now_s: now.as_second(),
    };
    let again = round.run().await;
    state.replace(&resource, round.memory);
    Outcome::Again(again)
}

/// Deletes the objects of a store in other namespaces, which Kubernetes does not collect. A missing permission is only
/// logged.
pub async fn remove(
    client: &Client,
    caches: &Caches,
    resource: &StorageCluster,
    operator_namespace: &str,
) -> kube::Result<()> {
    let objects = Objects::new(client, resource, operator_namespace);
    let unless_forbidden = |result: kube::Result<()>| match result {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            tracing::warn!(error = status.message, "an object of a deleted store may remain");
            Ok(())
        }
        result => result,
    };
    let stores = caches.clusters.state();
    for store in roles::names(resource).iter().filter(|name| !roles::is_shared(&stores, resource, name)) {
        let objects = objects.named(&store.name);
        for namespace in bundles::namespaces(&objects, &caches.config_maps) {
            let name = ca_config_map(objects.name, objects.namespace, &namespace);
            unless_forbidden(objects.delete::<ConfigMap>(&namespace, &name).await)?;
        }
    }
    unless_forbidden(objects.delete::<Secret>(operator_namespace, &authority::secret_name(&objects)).await)
}

/// The resources that refer to one of these names. A deletion revokes at once, also if a finalizer keeps the resource.
fn accesses(caches: &Caches, names: &[Key]) -> Vec<Arc<StorageAccess>> {
    let mut all = caches.accesses.state();
    all.retain(|access| access.metadata.deletion_timestamp.is_none() && refers_to(access, names));
    all
}

fn refers_to(access: &StorageAccess, names: &[Key]) -> bool {
    let store = split_reference(&access.spec.cluster, access.metadata.namespace.as_deref().unwrap_or_default());
    names.iter().any(|it| store == (&*it.name, &*it.namespace))
}

struct Round<'a> {
    context: &'a Context,
    state: &'a State,
    objects: Objects<'a>,
    store_id: Option<&'a str>,
    request: Request,
    /// The names whose bundles, Secrets and statuses this store writes.
    served: Vec<Key>,
    /// The resources that get a rule. `None` if they are not known.
    keyspaces: Option<Vec<Arc<StorageKeyspace>>>,
    wanted: Settings,
    namespaces: Namespaces,
    memory: Memory,
    blockers: Vec<Blocker>,
    now_s: i64,
}

impl Round<'_> {
    async fn run(&mut self) -> Duration {
        let context = self.context;
        // Wait for the complete pod cache, or a rotation could overlook a member.
        let knows_pods = context.caches.pods.is_complete();
        self.read_secrets().await;
        if !knows_pods {
            return SOON;
        }
        let stores = self.state.client(&context.stores, self.objects.resource);
        let at = self.memory.members.probe(&*stores, self.store_id).await;
        let mut ceilings = Ceilings::of(&self.objects.resource.spec, self.objects.namespace);
        self.blockers.append(&mut ceilings.problems);
        let verdicts = self.check_rules(&ceilings);
        let limits = verdicts.as_deref().map(|verdicts| ceilings.compose(verdicts));
        let (mut stored, delay) = self.sync_policy(&*stores, &at, verdicts.as_deref()).await;
        let limits_delay = self.sync_limits_and_audit(&*stores, &at, stored.as_mut(), limits.clone()).await.err();
        let all_keyspaces_delay =
            self.sync_all_keyspaces(&*stores, &at, stored.as_mut(), verdicts.as_deref()).await.err();
        let keyspace_delay = self.sync_keyspace_rules(&*stores, &at, stored.as_mut()).await.err();
        let has_unchecked = self.sync_keyspace_secrets().await;
        self.share_keyspaces(
            at,
            keyspace_delay.as_ref().or(delay.as_ref().filter(|_| stored.is_none())),
            has_unchecked,
        );
        self.blockers.extend(keyspace_delay);
        let is_replacing = self.sync_certificates(has_unchecked).await || has_unchecked;
        let policy = stored.as_ref().map(|stored| &stored.policy);
        let findings =
            verdicts.iter().flatten().filter(|it| refers_to(&it.access, &self.served)).filter_map(|verdict| {
                let mut finding = Finding::of(verdict, policy, delay.as_ref())?;
                if verdict.limits.is_some() || ceilings.has(verdict.namespace()) {
                    finding = finding.with_limits(
                        verdict,
                        limits_delay.as_ref(),
                        lower_ceilings(verdict, limits.as_ref()?),
                    )?;
                }
                if let Some(delay) = &all_keyspaces_delay {
                    finding = finding.without_all_keyspaces(verdict, delay)?;
                }
                Some((&*verdict.access, finding))
            });
        access_status::publish(&context.client, findings.collect(), (context.defaults.clock)()).await;
        // An older release is a problem of the store only if its own spec needs a newer one.
        let spec = &self.objects.resource.spec;
        let is_needed = !spec.access.ceilings.is_empty() || spec.security.audited_prefixes.is_some();
        self.blockers.extend(limits_delay.filter(|it| it.reason != Reason::ImageTooOld || is_needed));
        self.blockers.extend(all_keyspaces_delay.filter(|it| it.reason != Reason::ImageTooOld));
        // An older release is enough for a spec without TLS.
        self.blockers
            .extend(delay.filter(|it| it.reason != Reason::ImageTooOld || self.wanted.members != MemberTlsStep::Off));
        let again = self.publish_status(stored.as_ref()).await;
        match if is_replacing { SOON } else { again } {
            SOON if self.memory.changed_s.abs_diff(self.now_s) > STALLED_AFTER_S => STALLED,
            again => again,
        }
    }

    /// Reads the Secrets if that is due. A new pod makes it due, because it can't start without its Secret.
    async fn read_secrets(&mut self) {
        let Self { objects, memory, now_s, .. } = self;
        let has_new_pod = memory.members.update(objects, &self.context.caches.pods);
        let inputs =
            (objects.resource.metadata.generation, annotation(objects.resource, annotations::ROTATE_CA).to_owned());
        let is_current = memory.last_read.as_ref().is_some_and(|last| {
            let interval_s = if last.blockers.is_empty() { READ_INTERVAL_S } else { RETRY_INTERVAL_S };
            last.inputs == inputs && last.at_s.abs_diff(*now_s) < interval_s
        });
        if has_new_pod || !is_current {
            let mut blockers = Vec::from_iter(memory.certificates.load(objects, &self.request, *now_s).await.err());
            memory.tokens = Tokens::read(objects, &mut blockers).await;
            memory.last_read = Some(SecretsRead { at_s: *now_s, inputs, blockers });
            self.share_connector();
        }
        self.blockers.extend(self.memory.last_read.iter().flat_map(|last| last.blockers.clone()));
    }

    fn share_connector(&self) {
        let connector = self.memory.certificates.connector(&self.request);
        self.state.update_credentials(self.objects.resource, |it| it.connector = connector.or(it.connector.take()));
    }

    fn check_rules(&mut self, ceilings: &Ceilings<'_>) -> Option<Vec<Verdict>> {
        let (Objects { resource, namespace, .. }, caches) = (&self.objects, &self.context.caches);
        if caches.accesses.is_complete() {
            // Both CRDs are installed together.
            self.memory.pruned = None;
            return Some(rules::check_all(
                &resource.spec,
                namespace,
                ceilings,
                accesses(caches, &roles::names(resource)),
            ));
        }
        let cause = caches.access_troubles.messages().pop();
        self.blockers.push(match cause {
            Some(cause) => {
                Reason::RulesUnknown.because(format!("the store keeps its last access rules, because {cause}"))
            }
            None => Reason::StepWaits.because("the operator is listing the StorageAccess resources"),
        });
        None
    }

    fn signer(&mut self) -> Option<Signer> {
        let signer = self.state.signer()?;
        if let Err(cause) = &signer
            && self.wanted.members == MemberTlsStep::Required
        {
            let message = format!("the store keeps its last keys for ServiceAccount tokens, if it has any: {cause}");
            self.blockers.push(Reason::KeysUnknown.because(message));
        }
        signer.ok()
    }

    /// Returns whether the admin ServiceAccount belongs to this store, if that is known.
    async fn ensure_admin(&mut self) -> Option<bool> {
        let metadata = self.objects.metadata(self.objects.namespace, &admin_service_account(self.objects.name));
        let account =
            ServiceAccount { metadata, automount_service_account_token: Some(false), ..ServiceAccount::default() };
        let Err(blocker) = self.objects.ensure(&self.context.caches.service_accounts, account).await else {
            return Some(true);
        };
        let is_foreign = blocker.reason == Reason::NameTaken;
        self.blockers.push(blocker);
        is_foreign.then_some(false)
    }

    /// Returns the store's policy, and the reason why it is not the wanted one.
    async fn sync_policy(
        &mut self,
        stores: &dyn Stores,
        at: &[NodeAddress],
        verdicts: Option<&[Verdict]>,
    ) -> (Option<VersionedPolicy>, Option<Blocker>) {
        let (has_admin, signer) = (self.ensure_admin().await, self.signer());
        // A member that still runs must get a revocation.
        if at.is_empty() && hibernates(self.objects.resource) {
            let message = "the store hibernates, and gets its settings and access rules when spec.hibernate is false";
            return (None, Some(Reason::Hibernated.because(message)));
        }
        let Some(store_id) = self.store_id else {
            self.blockers.extend(self.memory.members.old_images().filter(|_| self.wanted.restrict_clients()));
            return (None, Some(Reason::NotMade.because("the store is not available yet")));
        };
        // A pod that has not joined can run an older image. It must not block the rules of a store that has a policy.
        let has_policy = self.memory.members.reports(self.store_id).any(|report| report.policy_version > 0);
        if let Some(old) = self.memory.members.old_images().filter(|_| !has_policy) {
            return (None, Some(old));
        }
        let missing_mounts = self.memory.members.missing_mounts(&self.objects);
        // With an older CRD, the user could not stop the steps, and `kubectl annulus` would not see them.
        let supports_tls = missing_mounts.is_none() && self.memory.pruned.is_none();
        let restart_helps = self.wanted.members != MemberTlsStep::Off && self.memory.certificates.installed.is_some();
        self.blockers.extend(missing_mounts.filter(|_| restart_helps));
        if at.is_empty() {
            return (None, Some(stores::Error::Unreachable("no member responds".to_owned()).into()));
        }
        let mut current = match stores.policy(at.to_vec()).await {
            Ok(current) => current,
            Err(error) => return (None, Some(error.into())),
        };
        let (objects, tokens) = (&self.objects, &self.memory.tokens);
        let parts = Parts { objects, store_id, verdicts, signer: signer.as_ref(), tokens, has_admin, supports_tls };
        if let Some(blocker) = parts.first_rule_blocker(&current.policy) {
            return (Some(current), Some(blocker));
        }
        let written = parts.write(stores, at, self.context.fence, &mut current).await;
        (Some(current), written.err().map(Blocker::from))
    }

    async fn sync_limits_and_audit(
        &mut self,
        stores: &dyn Stores,
        at: &[NodeAddress],
        stored: Option<&mut VersionedPolicy>,
        limits: Option<LimitRules>,
    ) -> Result<(), Blocker> {
        let audit =
            self.objects.resource.spec.security.audited_prefixes.as_ref().map(AuditRules::from).unwrap_or_default();
        let invalid = audit
            .validate()
            .err()
            .map(|error| Reason::InvalidSpec.because(format!("spec.security.auditedPrefixes has no effect: {error}")));
        let wanted = Wanted { limits, audit: invalid.is_none().then_some(audit) };
        self.blockers.extend(invalid);
        let Some(stored) = stored else { return Ok(()) };
        if self.memory.limits_in_store.as_ref().is_none_or(|(version, it)| *version != stored.version || *it != wanted)
        {
            let version = wanted.write(stores, at, self.context.fence).await?;
            stored.version = stored.version.max(version);
            self.memory.limits_in_store = Some((version, wanted));
        }
        Ok(())
    }

    async fn sync_all_keyspaces(
        &mut self,
        stores: &dyn Stores,
        at: &[NodeAddress],
        stored: Option<&mut VersionedPolicy>,
        verdicts: Option<&[Verdict]>,
    ) -> Result<(), Blocker> {
        let Some((stored, wanted)) = stored.zip(verdicts.map(all_keyspaces::compose)) else { return Ok(()) };
        let known = self.memory.all_keyspaces_in_store.as_ref();
        if known.is_none_or(|(version, rules)| *version != stored.version || *rules != wanted) {
            let version = all_keyspaces::write(stores, at, self.context.fence, self.objects.namespace, &wanted).await?;
            stored.version = stored.version.max(version);
            self.memory.all_keyspaces_in_store = Some((version, wanted));
        }
        Ok(())
    }

    async fn sync_keyspace_rules(
        &mut self,
        stores: &dyn Stores,
        at: &[NodeAddress],
        stored: Option<&mut VersionedPolicy>,
    ) -> Result<(), Blocker> {
        let has_none = self.memory.has_no_keyspace_rules && !self.request.has_keyspaces;
        let Some(stored) = stored.filter(|stored| stored.version > 0 && !has_none) else { return Ok(()) };
        self.memory.has_no_keyspace_rules = false;
        let (version, has_rules) =
            keyspace_rules::write(stores, at, self.context.fence, self.objects.resource, self.keyspaces.as_deref())
                .await?;
        (stored.version, self.memory.has_no_keyspace_rules) = (stored.version.max(version), !has_rules);
        Ok(())
    }

    /// Returns whether the next round must check further Secrets.
    async fn sync_keyspace_secrets(&mut self) -> bool {
        let Self { objects, request, memory, now_s, .. } = self;
        // The resources are still being listed, unless that has failed, for example because their CRD is missing.
        let Some(keyspaces) = &self.keyspaces else {
            return self.context.caches.keyspace_troubles.messages().is_empty();
        };
        let (Some(installed), Some(source)) = (&memory.certificates.installed, &memory.certificates.source) else {
            return false;
        };
        let is_loaded = installed.bundle.contains(source.ca()) && memory.members.unconfirmed(installed).is_empty();
        let inputs = Inputs {
            objects,
            request,
            installed,
            source,
            is_trusted: is_loaded || installed.is_from(source.ca()),
            now_s: *now_s,
        };
        let mut keyspaces = keyspaces.clone();
        keyspaces.retain(|keyspace| store_of(keyspace).is_some_and(|name| self.served.contains(&name)));
        memory.keyspace_secrets.sync(&inputs, &keyspaces).await
    }

    /// `delay` is the reason why the store may lack the rules.
    fn share_keyspaces(&self, at: Vec<NodeAddress>, delay: Option<&Blocker>, has_unchecked: bool) {
        let unreadable = self
            .memory
            .last_read
            .iter()
            .flat_map(|it| it.blockers.first())
            .find(|_| self.memory.certificates.source.is_none());
        let results = self.keyspaces.iter().flatten().filter_map(|keyspace| {
            let result = || self.memory.keyspace_secrets.result(keyspace.metadata.uid.as_ref()?);
            Some((&**keyspace, delay.or(unreadable).cloned().map(Err).or_else(result)?))
        });
        self.state.share(self.objects.resource, (!has_unchecked).then_some(at), results.collect());
    }

    /// Returns whether new certificates are being distributed to members or clients.
    async fn sync_certificates(&mut self, has_unchecked: bool) -> bool {
        let are_keyspaces_current = !has_unchecked && self.memory.keyspace_secrets.have_current_ca();
        let bundle = self.memory.certificates.installed.as_ref().map(|installed| installed.bundle.clone());
        self.advance_certificates(are_keyspaces_current).await;
        let Self { objects, memory, .. } = self;
        let Some(installed) = &memory.certificates.installed else { return false };
        let mut failures = Vec::new();
        for store in &self.served {
            let (objects, cache) = (objects.named(&store.name), &self.context.caches.config_maps);
            failures.extend(bundles::publish(&objects, cache, &installed.bundle).await);
        }
        // A namespace that rejects its ConfigMap must not block the rotation for all others.
        let is_in_secrets =
            !self.request.has_keyspaces || (are_keyspaces_current && bundle.as_ref() == Some(&installed.bundle));
        let is_published = is_in_secrets && failures.iter().all(|failure| !failure.reason.is_temporary());
        if is_published && memory.published.as_ref().is_none_or(|(bundle, _)| *bundle != installed.bundle) {
            memory.published = Some((installed.bundle.clone(), self.now_s));
        }
        self.blockers.extend(failures.into_iter().chain(memory.members.problem()));
        memory.members.request_reload(objects, installed).await;
        memory.certificates.rotation().is_some() || !memory.members.unconfirmed(installed).is_empty()
    }

    async fn advance_certificates(&mut self, are_keyspaces_current: bool) {
        let Self { objects, memory, now_s, .. } = self;
        let Some(installed) = &memory.certificates.installed else { return };
        let is_confirmed = are_keyspaces_current && memory.members.unconfirmed(installed).is_empty();
        let published = memory.published.as_ref().filter(|(bundle, _)| *bundle == installed.bundle);
        let published_for_s = published.map_or(0, |(_, since_s)| *now_s - since_s);
        let (reason, note) =
            match memory.certificates.advance(objects, &self.request, is_confirmed, published_for_s, *now_s).await {
                Ok(None) => return,
                Ok(Some(Step::AddCa)) => (
                    "CARotationStarted",
                    "added a new CA to the CA bundle; update all copies of the bundle outside Kubernetes",
                ),
                Ok(Some(Step::Issue)) => {
                    ("CertificateIssued", "issued a new certificate; members load it without a restart")
                }
                Ok(Some(Step::DropOldCas)) => ("CARotationFinished", "the old CA is no longer trusted"),
                Err(blocker) => {
                    memory.last_read = None;
                    return self.blockers.push(blocker);
                }
            };
        self.share_connector();
        events::publish(
            &self.context.recorder,
            &self.objects.resource.object_ref(&()),
            EventType::Normal,
            reason,
            note,
        )
        .await;
    }

    /// Returns the time until the next round.
    async fn publish_status(&mut self, stored: Option<&VersionedPolicy>) -> Duration {
        let Self { context, objects, memory, .. } = self;
        let (version, settings) = match stored {
            Some(stored) => (stored.version, Settings::of_policy(&stored.policy)),
            None => {
                // The status of a new store must never say Open: that would become the value of an unset `security.clients`.
                let initial = if self.store_id.is_none() { self.wanted.clients } else { Clients::Open };
                let newest = security_settings::newest(objects.resource, memory.members.reports(self.store_id));
                newest.unwrap_or((0, Settings { clients: initial, ..Settings::default() }))
            }
        };
        if stored.is_some() && settings.members == MemberTlsStep::Required {
            self.state.update_credentials(objects.resource, |credentials| credentials.requires_tls = true);
        }
        let is_changing = self.blockers.iter().any(|blocker| blocker.reason.is_temporary());
        let (status, reason) =
            report::status(objects, memory, version, settings, std::mem::take(&mut self.blockers), &self.namespaces);
        let is_changing = is_changing || !status.members_behind.is_empty() || reason.is_some_and(Reason::is_temporary);
        if security_settings::recorded(objects.resource).is_some_and(|before| *before != status) {
            memory.changed_s = self.now_s;
        }
        if let Err(error) = report::publish(objects, &context.recorder, &mut memory.pruned, status, reason).await {
            tracing::warn!(
                namespace = objects.namespace,
                cluster = objects.name,
                error = chain(&error),
                "could not write the status"
            );
            return WAITING;
        }
        if is_changing { SOON } else { reason.map_or(QUIET, |_| WAITING) }
    }
}
