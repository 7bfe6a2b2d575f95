//! The security policy of a store: who may connect, and what each subject may do.
//!
//! ```text
//!  Policy ─┬─ tokens, service accounts ─▶ Verifier: token ─▶ name of a subject
//!          └─ rules ────────────────────▶ RuleIndex: name ─▶ Rights: may it read this key?
//! ```
//!
//! Rules only allow. Everything that no rule allows is denied. This crate opens no files or sockets, and reads no clock.

mod audit;
mod keyspace;
mod limits;
mod password;
mod policy;
mod prefix_rule;
mod rights;
mod rule;
mod settings;
#[cfg(feature = "verify")]
mod verify;

pub use audit::{AuditIndex, AuditRules, MAX_AUDITED_PREFIXES};
pub use keyspace::{FullPolicy, KEYSPACE_USER_PREFIX, KeyspaceRule, KeyspaceRules};
pub use limits::{LimitIndex, LimitRule, LimitRules, MAX_QUOTA_PREFIX_BYTES, MAX_QUOTA_PREFIXES, Quota};
pub use password::{MAX_PASSWORD_BYTES, Password, Passwords};
pub use policy::{Invalid, Jwk, MAX_POLICY_BYTES, MIN_TOKEN_BYTES, Policy, ServiceAccounts, Token, VersionedPolicy};
pub use prefix_rule::{ALL_CERTIFICATES, ALL_KEYSPACES, PrefixRule, PrefixRules};
pub use rights::{Rights, RuleIndex};
pub use rule::{Can, Grant, Rule, Subject, check_user_name};
pub use settings::{ClientTls, Clients, MemberSecurity, MemberTlsStep, Tls};
#[cfg(feature = "verify")]
pub use verify::{Rejection, Verified, Verifier};
