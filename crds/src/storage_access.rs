//! `StorageAccess`: rights of ServiceAccounts and users on the keys and locks of a store.

#[cfg(feature = "kubernetes")]
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
#[cfg(feature = "kubernetes")]
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits::Limits;
#[cfg(not(feature = "kubernetes"))]
use crate::objects::Condition;

/// Rights of ServiceAccounts and users in one store. The rights of all StorageAccess resources add up.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "kubernetes", derive(CustomResource))]
#[cfg_attr(
    feature = "kubernetes",
    kube(
        group = "annulus.dev",
        version = "v1alpha1",
        kind = "StorageAccess",
        plural = "storageaccesses",
        shortname = "sta",
        namespaced,
        status = "StorageAccessStatus",
        derive = "PartialEq",
        doc = "Rights of ServiceAccounts and users on the keys and locks of a StorageCluster.",
        printcolumn = r#"{"name": "Cluster", "type": "string", "jsonPath": ".spec.cluster", "description": "The store"}"#,
        printcolumn = r#"{"name": "Status", "type": "string", "jsonPath": ".status.phase", "description": "State of the rights: InEffect, NotEnforced, Pending or Rejected"}"#,
        printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#,
        printcolumn = r#"{"name": "Message", "type": "string", "jsonPath": ".status.message", "description": "Reason why the rights are not in effect, and what to do"}"#,
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StorageAccessSpec {
    /// Name of the StorageCluster. For a store in another namespace, write NAME.NAMESPACE. That store must list this
    /// namespace in spec.access.namespaces. Example: demo.
    #[schemars(length(max = 104), pattern(r"^[a-z]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)?$"))]
    pub cluster: String,
    /// Identities that get the rights. Example: [{"serviceAccount": "orders"}, {"user": "alice"}].
    #[schemars(length(min = 1, max = 64))]
    pub subjects: Vec<Subject>,
    /// Rights to grant to the subjects. Example: [{"keys": "orders/", "can": ["read", "write"]}].
    #[schemars(length(min = 1, max = 256))]
    pub allow: Vec<Grant>,
    /// Requests per second for each subject, and quotas. If several resources limit one subject or prefix, the smallest
    /// limit applies, and so does the store's spec.access.ceilings. Outside the store's namespace, a resource can limit
    /// only the ServiceAccounts and prefixes of its own namespace. Example: {"requestsPerSecond": 500}.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
}

/// A ServiceAccount or a user.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("has(self.serviceAccount) != has(self.user)").message("a subject must have either serviceAccount or user, but not both"),
    validation = Rule::new("!has(self.user) || !has(self.__namespace__)").message("a user has no namespace: set namespace only with serviceAccount"),
))]
pub struct Subject {
    /// Name of a ServiceAccount. Example: orders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub service_account: Option<String>,
    /// Namespace of the ServiceAccount. It must be the store's namespace, or be listed in the store's
    /// spec.access.namespaces. Default: the namespace of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: Option<String>,
    /// A user of the store's spec.security.tokens, or the common name of a client certificate. Example: alice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub user: Option<String>,
}

/// Rights on keys, on locks, on all keyspaces, or on the store.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("!has(self.keys) || !has(self.locks)").message("an entry can have either keys or locks: use two entries to grant both"),
    validation = Rule::new("!has(self.keys) || self.can.all(it, it in ['read', 'write'])").message("the only rights on keys are read and write"),
    validation = Rule::new("!has(self.locks) || self.can.all(it, it in ['hold', 'inspect'])").message("the only rights on locks are hold and inspect"),
    validation = Rule::new("!has(self.keyspace) || (!has(self.keys) && !has(self.locks) && 'read' in self.can && self.can.all(it, it in ['read', 'write']))")
        .message("an entry with keyspace has neither keys nor locks, and its rights are [read] or [read, write]"),
    validation = Rule::new("has(self.keys) || has(self.locks) || has(self.keyspace) || self.can.all(it, it in ['admin', 'metrics'])")
        .message("read and write require a prefix in keys, and hold and inspect require a prefix in locks; an empty \
         prefix matches everything"),
))]
pub struct Grant {
    /// Key prefix that the rights apply to. "" matches all keys. Wildcards are not supported. Example: orders/.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub keys: Option<String>,
    /// Lock name prefix that the rights apply to. "" matches all locks. Example: orders-.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub locks: Option<String>,
    /// The only value is "*": all keyspaces, for calls that name theirs, such as `annulus get --keyspace`. Only a
    /// StorageAccess in the store's namespace can grant it, and only together with another entry. Example: *.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1), pattern(r"^\*$"))]
    pub keyspace: Option<String>,
    /// Allowed operations.
    ///
    /// - With `keys`: read (get and list keys, use them in conditions) and write (put and delete keys).
    /// - With `locks`: hold (acquire, renew and release locks, use them as fences) and inspect (see holders and
    ///   queues).
    /// - With `keyspace`: read, or read and write.
    /// - With none of these: admin (use the admin port) and metrics (read metrics).
    #[schemars(length(min = 1, max = 6))]
    pub can: Vec<Can>,
}

/// An operation that a grant allows.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Can {
    /// Get and list keys, and use them in conditions.
    Read,
    /// Put and delete keys.
    Write,
    /// Acquire, renew and release locks, and use them as fences.
    Hold,
    /// See the holders and queues of locks.
    Inspect,
    /// Use the admin port.
    Admin,
    /// Read metrics.
    Metrics,
}

/// Whether the rights are in effect.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageAccessStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// State of the rights.
    ///
    /// - InEffect: the store enforces them.
    /// - NotEnforced: the store has received them, but its spec.security.clients is Open, so every client has all
    ///   rights.
    /// - Pending: the store has not received them yet.
    /// - Rejected: this resource grants nothing until you correct it.
    pub phase: String,
    /// Reason why the rights or limits are not in effect, and what to do. Also the ceilings that limit the subjects.
    pub message: String,
    /// Conditions of this resource. Each is True in the following case:
    ///
    /// - Accepted: the rights are valid and within the limits of this namespace.
    /// - Ready: the store has received the rights and limits.
    ///
    /// For causes and remedies, see docs/troubleshooting.md
    pub conditions: Vec<Condition>,
}

impl StorageAccessSpec {
    /// Converts a resource in `namespace` to an access rule. Does not check the limits of that namespace. The rule
    /// lacks the rights of [`Self::all_keyspaces`].
    ///
    /// # Errors
    ///
    /// Returns the first validation error, with the name of its field.
    pub fn rule(&self, namespace: &str) -> Result<annulus_access::Rule, annulus_access::Invalid> {
        let subjects = self.subjects.iter().map(|subject| subject.resolve(namespace));
        let invalid = |reason: String| annulus_access::Invalid(format!("spec: {reason}"));
        for (index, grant) in self.allow.iter().enumerate() {
            grant.validate().map_err(|reason| invalid(format!("allow[{index}]: {reason}")))?;
        }
        let allow: Vec<_> = self.allow.iter().filter(|grant| grant.keyspace.is_none()).map(Into::into).collect();
        if allow.is_empty() && !self.allow.is_empty() {
            let reason = "`allow` needs an entry without `keyspace` too, such as {can: [metrics]}. An operator of an older \
                          release can revoke the right on all keyspaces only together with another one";
            return Err(invalid(reason.to_owned()));
        }
        let rule = annulus_access::Rule { subjects: subjects.collect(), allow };
        rule.validate().map_err(invalid)?;
        Ok(rule)
    }

    /// Returns the rights on all keyspaces of a valid resource in `namespace`.
    pub fn all_keyspaces(&self, namespace: &str) -> Option<annulus_access::PrefixRule> {
        let grants = self.allow.iter().filter(|grant| grant.keyspace.is_some());
        let allow: Vec<_> =
            grants.map(|grant| annulus_access::Grant { keys: Some(String::new()), ..grant.into() }).collect();
        let subjects = self.subjects.iter().map(|subject| subject.resolve(namespace));
        (!allow.is_empty())
            .then(|| annulus_access::PrefixRule::new(subjects.collect(), annulus_access::ALL_KEYSPACES, allow))
    }
}

impl Grant {
    /// `keyspace` excludes `keys`. An older CRD drops `keyspace`, and the entry would then grant keys of `/v1`.
    fn validate(&self) -> Result<(), String> {
        let Some(keyspace) = &self.keyspace else { return annulus_access::Grant::from(self).validate() };
        let has_rights =
            self.can.contains(&Can::Read) && self.can.iter().all(|can| matches!(can, Can::Read | Can::Write));
        if keyspace == annulus_access::ALL_KEYSPACES && self.keys.is_none() && self.locks.is_none() && has_rights {
            return Ok(());
        }
        Err("`keyspace` must be \"*\", with [read] or [read, write], and without `keys` and `locks`".to_owned())
    }
}

impl Subject {
    /// Converts a subject of a resource in `namespace`.
    pub fn resolve(&self, namespace: &str) -> annulus_access::Subject {
        let Self { service_account, namespace: own, user } = self.clone();
        let namespace = own.or_else(|| service_account.as_ref().map(|_| namespace.to_owned()));
        annulus_access::Subject { user, service_account, namespace }
    }
}

impl From<&Grant> for annulus_access::Grant {
    fn from(grant: &Grant) -> Self {
        Self {
            keys: grant.keys.clone(),
            locks: grant.locks.clone(),
            can: grant.can.iter().map(|can| (*can).into()).collect(),
        }
    }
}
