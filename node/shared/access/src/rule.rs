//! Access rules as users write them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Start of the name of a ServiceAccount, as in Kubernetes.
pub(crate) const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
const MAX_NAME_BYTES: usize = 253;
const MAX_PREFIX_BYTES: usize = 1024;

/// Gives all grants to all subjects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// At least one.
    pub subjects: Vec<Subject>,
    /// At least one.
    pub allow: Vec<Grant>,
}

/// The name that matches each ServiceAccount of a namespace.
const ALL_ACCOUNTS: &str = "*";

/// A user, or a ServiceAccount with its namespace. `Display` writes the name that credentials have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Subject {
    /// The user of a token, or the common name of a certificate. Without that name, it is the certificate's URI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Name of a ServiceAccount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_account: Option<String>,
    /// Namespace of the ServiceAccount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

/// Rights on keys, on locks, or on the store if it has neither prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// Prefix of keys. Empty: all keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    /// Prefix of the names of locks. Empty: all locks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locks: Option<String>,
    /// At least one.
    pub can: Vec<Can>,
}

/// A right. Only `Admin` includes another one, `Metrics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Can {
    /// Get and list keys, and use them in conditions of transactions.
    Read,
    /// Put, touch and delete keys.
    Write,
    /// Acquire, renew and release locks, and use them as fences.
    Hold,
    /// See the holders of locks and the waiting clients.
    Inspect,
    /// Use the admin port, which can also change the rules.
    Admin,
    /// Read the metrics.
    Metrics,
}

impl Can {
    /// All rights.
    pub const ALL: [Self; 6] = [Self::Read, Self::Write, Self::Hold, Self::Inspect, Self::Admin, Self::Metrics];
    const NAMES: [&str; 6] = ["read", "write", "hold", "inspect", "admin", "metrics"];
}

impl fmt::Display for Can {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(Self::NAMES[*self as usize])
    }
}

impl FromStr for Can {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|can| Self::NAMES[*can as usize] == text);
        found.ok_or_else(|| format!("it must be one of {}", Self::NAMES.join(", ")))
    }
}

impl Rule {
    /// Returns the first validation error, with the path of the field.
    pub fn validate(&self) -> Result<(), String> {
        if self.subjects.is_empty() || self.allow.is_empty() {
            return Err("`subjects` and `allow` must each have at least one item".to_owned());
        }
        validate_subjects(&self.subjects)?;
        for (index, grant) in self.allow.iter().enumerate() {
            grant.validate().map_err(|reason| format!("allow[{index}]: {reason}"))?;
        }
        Ok(())
    }
}

pub(crate) fn validate_subjects(subjects: &[Subject]) -> Result<(), String> {
    for (index, subject) in subjects.iter().enumerate() {
        subject.validate().map_err(|reason| format!("subjects[{index}]: {reason}"))?;
    }
    Ok(())
}

impl Subject {
    /// Creates the subject for a static token or a client certificate.
    pub fn user(name: impl Into<String>) -> Self {
        Self { user: Some(name.into()), ..Self::default() }
    }

    /// Creates the subject for a Kubernetes ServiceAccount.
    pub fn service_account(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { user: None, service_account: Some(name.into()), namespace: Some(namespace.into()) }
    }

    /// Creates the subject for all ServiceAccounts of a namespace. Only rights on keys, on locks and on the store apply to it.
    pub fn all_accounts(namespace: impl Into<String>) -> Self {
        Self::service_account(namespace, ALL_ACCOUNTS)
    }

    /// Returns the namespace of [`Self::all_accounts`].
    pub fn whole_namespace(&self) -> Option<&str> {
        self.namespace.as_deref().filter(|_| self.service_account.as_deref() == Some(ALL_ACCOUNTS))
    }

    fn validate(&self) -> Result<(), String> {
        let is_name = |name: &str| {
            (1..=MAX_NAME_BYTES).contains(&name.len())
                && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
        };
        match (&self.user, &self.service_account, &self.namespace) {
            (Some(user), None, None) => check_user_name(user),
            (None, Some(name), Some(namespace)) if (is_name(name) || name == ALL_ACCOUNTS) && is_name(namespace) => {
                Ok(())
            }
            (None, Some(_), Some(_)) => Err(format!(
                "`serviceAccount` and `namespace` must have 1 to {MAX_NAME_BYTES} lower-case letters, digits, `-` or `.`"
            )),
            _ => Err("it must have either `user`, or `serviceAccount` and `namespace`".to_owned()),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [name, namespace] =
            [&self.service_account, &self.namespace].map(|text| text.as_deref().unwrap_or_default());
        match &self.user {
            Some(user) => f.write_str(user),
            None => write!(f, "{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"),
        }
    }
}

/// Checks the name of a user. No user can have the name of a ServiceAccount, a member or the operator.
pub fn check_user_name(name: &str) -> Result<(), String> {
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
        return Err(format!("the name of a user must have 1 to {MAX_NAME_BYTES} bytes, without control characters"));
    }
    if name.starts_with("system:") {
        return Err("the name of a user must not start with `system:`".to_owned());
    }
    Ok(())
}

impl Grant {
    /// Rights on the keys with a prefix.
    pub fn keys(prefix: impl Into<String>, can: &[Can]) -> Self {
        Self { keys: Some(prefix.into()), ..Self::store(can) }
    }

    /// Rights on the locks with a prefix.
    pub fn locks(prefix: impl Into<String>, can: &[Can]) -> Self {
        Self { locks: Some(prefix.into()), ..Self::store(can) }
    }

    /// Rights on the store.
    pub fn store(can: &[Can]) -> Self {
        Self { keys: None, locks: None, can: can.to_vec() }
    }

    /// Returns the prefix on which this grant gives the right. For rights on the store, the prefix is empty.
    pub fn prefix_for(&self, can: Can) -> Option<&str> {
        let prefix = match (can, &self.keys, &self.locks) {
            (Can::Read | Can::Write, Some(prefix), None) | (Can::Hold | Can::Inspect, None, Some(prefix)) => prefix,
            (Can::Admin | Can::Metrics, None, None) => "",
            _ => return None,
        };
        (self.can.contains(&can) || (can == Can::Metrics && self.can.contains(&Can::Admin))).then_some(prefix)
    }

    /// Returns the first validation error.
    pub fn validate(&self) -> Result<(), String> {
        if self.can.is_empty() || self.can.iter().any(|can| self.prefix_for(*can).is_none()) {
            let reason = "it must have `keys` with read or write, `locks` with hold or inspect, or neither with admin or metrics";
            return Err(reason.to_owned());
        }
        self.keys.iter().chain(&self.locks).try_for_each(|prefix| check_prefix(prefix))
    }
}

pub(crate) fn check_prefix(prefix: &str) -> Result<(), String> {
    if prefix.len() > MAX_PREFIX_BYTES {
        return Err(format!(
            "the prefix has {} bytes, and a prefix has at most {MAX_PREFIX_BYTES} bytes",
            prefix.len()
        ));
    }
    Ok(())
}
