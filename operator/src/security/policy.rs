//! Composes the policy of a store, and writes it.

use std::collections::BTreeMap;

use annulus_access::{Can, Clients, Grant, Policy, Rule, Subject, VersionedPolicy};
use annulus_crds::security::{admin_service_account, audience, audience_of_id};

use super::blocker::{Blocker, Reason};
use super::discovery::Signer;
use super::objects::Objects;
use super::rules;
use super::tokens::Tokens;
use super::verdict::Verdict;
use crate::custom_resources::security_settings::{Settings, has_older_members};
use crate::stores::{self, NodeAddress, Stores};

/// The name has no slash, so it cannot collide with the rule of a StorageAccess.
const ADMIN_RULE: &str = "kubectl-annulus";
/// The rule with which the applications beside a new store can use it, until its owner writes a rule.
const OWN_NAMESPACE_RULE: &str = "own-namespace";
/// Earlier issuers stay valid, because running pods renew their tokens only after 48 minutes. Their tokens still need the
/// signature of a current key.
const MAX_ISSUERS: usize = 3;

/// The parts of a policy. For a part that is `None`, the store keeps what it has.
pub(super) struct Parts<'a> {
    pub(super) objects: &'a Objects<'a>,
    pub(super) store_id: &'a str,
    pub(super) verdicts: Option<&'a [Verdict]>,
    pub(super) signer: Option<&'a Signer>,
    pub(super) tokens: &'a Tokens,
    /// Whether the admin ServiceAccount belongs to this store. A foreign one of that name gets no rights.
    pub(super) has_admin: Option<bool>,
    /// Whether `tls.members` may rise.
    pub(super) supports_tls: bool,
}

impl Parts<'_> {
    /// Updates the store and `current`. Rules are written before a TLS step, which the store may reject.
    pub(super) async fn write(
        &self,
        stores: &dyn Stores,
        at: &[NodeAddress],
        fence: u64,
        current: &mut VersionedPolicy,
    ) -> Result<(), stores::Error> {
        let mut policy = self.compose(&current.policy);
        let (step, target) = (policy.tls.members, self.target(&policy));
        for step in [step, step.towards(target.members)] {
            target.at_step(step).write_to(&mut policy);
            if policy != current.policy {
                let replacement = VersionedPolicy { version: current.version, policy: policy.clone() };
                let version = stores.put_policy(at.to_vec(), fence, replacement).await?;
                *current = VersionedPolicy { version, policy: policy.clone() };
                tracing::info!(
                    namespace = self.objects.namespace,
                    cluster = self.objects.name,
                    version,
                    "updated the policy"
                );
            }
        }
        Ok(())
    }

    /// Whether this is the operator's first policy for a new store whose spec does not say who may use it.
    fn is_first_by_default(&self, current: &Policy) -> bool {
        self.objects.resource.spec.security.clients.is_none()
            && current.clients == Clients::Authenticated
            && current.service_accounts.audiences.is_empty()
    }

    /// Returns the reason why the first policy must wait. No later one could add the rule for the store's namespace.
    pub(super) fn first_rule_blocker(&self, current: &Policy) -> Option<Blocker> {
        if self.is_first_by_default(current) && self.verdicts.is_none() {
            return Some(Reason::StepWaits.because("the first policy waits for the list of StorageAccess resources"));
        }
        let message = "the store's image can't admit a whole namespace: use a newer one, or set spec.security.clients";
        let is_old = has_older_members(self.objects.resource) && self.own_namespace_rule(current).is_some();
        is_old.then(|| Reason::ImageTooOld.because(message))
    }

    /// Once the rule is removed, it never returns. So deleting the last StorageAccess does not open the store.
    fn own_namespace_rule(&self, current: &Policy) -> Option<(String, Rule)> {
        let Objects { resource, namespace, .. } = *self.objects;
        // A mistake in the owner's first rule must not leave the store open, and a stranger must not be able to close it.
        let has_rule = self.verdicts.into_iter().flatten().any(|it| it.rule.is_ok() || it.namespace() == namespace);
        let applies = resource.spec.security.clients.is_none()
            && (self.is_first_by_default(current) || current.rules.contains_key(OWN_NAMESPACE_RULE));
        let allow = vec![Grant::keys("", &[Can::Read, Can::Write]), Grant::locks("", &[Can::Hold, Can::Inspect])];
        let rule = Rule { subjects: vec![Subject::all_accounts(namespace)], allow };
        (applies && !has_rule).then(|| (OWN_NAMESPACE_RULE.to_owned(), rule))
    }

    fn target(&self, policy: &Policy) -> Settings {
        let spec = &self.objects.resource.spec;
        let (current, mut target) = (Settings::of_policy(policy), Settings::of_spec(spec, policy.clients));
        if !self.supports_tls {
            target.members = target.members.min(current.members);
        }
        // Without rules or keys, the change to Authenticated would reject all running applications.
        if self.verdicts.is_none() || policy.service_accounts.keys.is_empty() {
            target.clients = target.clients.min(current.clients);
        }
        if spec.paused { current } else { target }
    }

    fn compose(&self, current: &Policy) -> Policy {
        let mut service_accounts = current.service_accounts.clone();
        service_accounts.audiences =
            vec![audience(self.objects.name, self.objects.namespace), audience_of_id(self.store_id)];
        let alias = self.objects.resource.spec.alias.as_ref();
        service_accounts.audiences.extend(alias.map(|alias| audience(alias, self.objects.namespace)));
        if let Some(Signer { issuer, keys }) = self.signer {
            service_accounts.keys.clone_from(keys);
            if !service_accounts.issuers.contains(issuer) {
                service_accounts.issuers.insert(0, issuer.clone());
                service_accounts.issuers.truncate(MAX_ISSUERS);
            }
        }
        Policy {
            service_accounts,
            tokens: self.tokens.replacing(&current.tokens),
            rules: self.rules(&current.rules).into_iter().chain(self.own_namespace_rule(current)).collect(),
            ..*current
        }
    }

    fn rules(&self, current: &BTreeMap<String, Rule>) -> BTreeMap<String, Rule> {
        let Objects { resource, name, namespace, .. } = *self.objects;
        let is_allowed = |(name, rule): &(String, Rule)| {
            name.split_once('/')
                .is_some_and(|(origin, _)| rules::check_rule(&resource.spec, namespace, origin, rule).is_ok())
        };
        let mut rules: BTreeMap<String, Rule> = match self.verdicts {
            Some(verdicts) => verdicts.iter().filter_map(|it| Some((it.name.clone(), it.rule.clone().ok()?))).collect(),
            None => current.clone().into_iter().filter(is_allowed).collect(),
        };
        if self.has_admin.unwrap_or_else(|| current.contains_key(ADMIN_RULE)) {
            let subjects = vec![Subject::service_account(namespace, admin_service_account(name))];
            let allow = vec![Grant::store(&[Can::Admin]), Grant::locks("", &[Can::Inspect])];
            rules.insert(ADMIN_RULE.to_owned(), Rule { subjects, allow });
        }
        rules
    }
}

impl From<stores::Error> for Blocker {
    fn from(error: stores::Error) -> Self {
        const TEMPORARY: [&str; 4] = ["tls-step-waits", "update-unfinished", "policy-changed", "change-in-progress"];
        match error {
            stores::Error::Refused { reason, message } if TEMPORARY.contains(&reason.as_str()) => {
                Reason::StepWaits.because(message)
            }
            stores::Error::Refused { message, .. } => {
                Reason::PolicyRejected.because(format!("the store rejected the policy: {message}"))
            }
            stores::Error::Unreachable(cause) => {
                // The cause differs between attempts, and each new message would be a write of the status.
                tracing::debug!(cause, "the policy can't be updated");
                Reason::StoreUnreachable
                    .because("the store does not respond; its members keep their last settings and rules")
            }
        }
    }
}
