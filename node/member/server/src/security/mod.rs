//! The security state of a member: its certificates, and the policy in effect.
//!
//! ```text
//!  initial settings ─▶ file `policy` ─▶ map group (follow.rs) ─▶ InEffect ─▶ http::admission, peers
//! ```
//!
//! After a member starts, clients wait until it has the current policy. If the map group does not respond, the member
//! continues with its copy. Without a copy, it serves no client.
//!
//! # Invariants
//!
//! - No member goes back to a lower version of the policy, not even in a recovery.
//! - No member with a certificate serves clients before it knows whether there is a policy.
//!
//! `admin_calls::tls_steps` and `http::admission` have the invariants of TLS steps, tokens and rights.

pub(crate) mod audit;
pub(crate) mod document;
pub(crate) mod follow;
pub(crate) mod handshake;
pub(crate) mod logins;
mod metrics;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use annulus_access::{
    AuditIndex, Clients, LimitIndex, MemberSecurity, MemberTlsStep, Policy, RuleIndex, Tls, Verifier,
};
use annulus_core::map::Map;
use annulus_core::map::policy::{POLICY_LEVEL, Record};
use annulus_tls::MemberTls;

use self::audit::Audit;
use self::document::Document;
use self::logins::Logins;
use crate::config::Config;

/// An error while loading the security settings.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A TLS file is missing or wrong.
    #[error(transparent)]
    Tls(#[from] annulus_tls::Error),
    #[error("the audit log `{0}` can't be opened")]
    Audit(String, #[source] std::io::Error),
    /// The policy has a form that this release does not know.
    #[error("the policy of the store can't be read; start this member with a newer release")]
    Policy(#[from] serde_json::Error),
    /// Without a certificate, the member would not be able to reach the others.
    #[error("the members of this store use TLS; start this member with --tls-cert, --tls-key and --tls-ca")]
    NoCertificate,
}

/// The security state of a member. All its threads share it.
#[derive(Debug)]
pub struct Security {
    tls: Option<MemberTls>,
    initial: Policy,
    in_effect: RwLock<Arc<InEffect>>,
    /// Whether clients can be served with `in_effect`.
    knows_policy: AtomicBool,
    /// Whether the map group has responded to this process.
    has_refreshed: AtomicBool,
    /// Whether another member has connected with TLS.
    has_tls_peer: AtomicBool,
    plain_links: AtomicUsize,
    pub(crate) audit: Audit,
    pub(crate) logins: Logins,
}

/// One version of the policy, prepared for requests.
#[derive(Debug)]
pub(crate) struct InEffect {
    pub(crate) record: Record,
    pub(crate) clients: Clients,
    pub(crate) tls: Tls,
    pub(crate) verifier: Verifier,
    pub(crate) passwords: Arc<annulus_access::Passwords>,
    pub(crate) rules: RuleIndex,
    pub(crate) has_keyspace_rules: bool,
    pub(crate) open_namespaces: Vec<String>,
    pub(crate) limits: LimitIndex,
    pub(crate) has_limits: bool,
    pub(crate) audit: AuditIndex,
}

/// Counts a link without TLS until it is dropped.
pub(crate) struct PlainLink<'a>(&'a AtomicUsize);

impl InEffect {
    fn new(record: Record, document: &Document) -> Arc<Self> {
        let Document { policy, keyspace_rules, limits, audit, prefix_rules, passwords } = document;
        let verifier = Verifier::new(policy).with_passwords(passwords);
        let rules = RuleIndex::new(policy.rules.values())
            .with_keyspaces(keyspace_rules.values())
            .with_prefixes(prefix_rules.values());
        Arc::new(Self {
            record,
            clients: policy.clients,
            tls: policy.tls,
            verifier,
            passwords: Arc::new(passwords.clone()),
            rules,
            has_keyspace_rules: !keyspace_rules.is_empty()
                || prefix_rules.values().any(|rule| !rule.is_for_all_keyspaces()),
            open_namespaces: policy.open_namespaces().into_iter().collect(),
            limits: LimitIndex::new(limits),
            has_limits: !limits.is_empty(),
            audit: AuditIndex::new(audit),
        })
    }

    pub(crate) fn version(&self) -> u64 {
        self.record.stamp().version
    }
}

impl Default for Security {
    /// No TLS and no rules.
    fn default() -> Self {
        Self::new(None, Policy::default(), Audit::default())
    }
}

impl Security {
    pub(crate) fn new(tls: Option<MemberTls>, initial: Policy, audit: Audit) -> Self {
        let in_effect = RwLock::new(InEffect::new(Record::default(), &Document::new(initial.clone())));
        // Without a certificate, a member can only join an open store.
        let knows_policy = AtomicBool::new(tls.is_none());
        let (has_refreshed, has_tls_peer, plain_links, logins) = Default::default();
        Self { tls, initial, in_effect, knows_policy, has_refreshed, has_tls_peer, plain_links, audit, logins }
    }

    /// Reads the TLS files, and opens the audit log.
    pub(crate) fn open(config: &Config) -> Result<Self, Error> {
        let tls = config.tls.files().map(MemberTls::new).transpose()?;
        let audit = match &config.audit_log {
            Some(path) => Audit::open(path).map_err(|error| Error::Audit(path.display().to_string(), error))?,
            None => Audit::default(),
        };
        Ok(Self::new(tls, config.tls.initial_policy(config.clients), audit))
    }

    /// Continues with the policy of the volume.
    pub(crate) fn resume(&self, record: Record) -> Result<(), Error> {
        self.install(record)?;
        let needs_certificate = self.in_effect().tls.members >= MemberTlsStep::Connect;
        if needs_certificate && self.tls.is_none() { Err(Error::NoCertificate) } else { Ok(()) }
    }

    /// Lets clients wait for the policy, also on a member without a certificate.
    pub(crate) fn note_damaged_copy(&self) {
        self.knows_policy.store(false, Ordering::Release);
    }

    pub(crate) fn in_effect(&self) -> Arc<InEffect> {
        Arc::clone(&self.in_effect.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Applies a record, unless a higher version is in effect. A large one takes milliseconds.
    pub(crate) fn install(&self, record: Record) -> Result<(), Error> {
        let version = record.stamp().version;
        if version > 0 {
            let document = Document::decode(record.document())?;
            let mut other = InEffect::new(record, &document);
            let mut in_effect = self.in_effect.write().unwrap_or_else(PoisonError::into_inner);
            if version < in_effect.version() || other.record.stamp() == in_effect.record.stamp() {
                return Ok(());
            }
            std::mem::swap(&mut *in_effect, &mut other);
            drop(in_effect);
            self.log_policy(version, &document.policy);
        }
        Ok(())
    }

    fn log_policy(&self, version: u64, Policy { clients, tls, rules, .. }: &Policy) {
        tracing::info!(version, %clients, %tls.clients, %tls.members, rules = rules.len(), "the policy is in effect");
        let initial = &self.initial;
        let is_weaker =
            *clients < initial.clients || tls.clients < initial.tls.clients || tls.members < initial.tls.members;
        if is_weaker && *initial != Policy::default() {
            tracing::warn!(
                "this member's settings are stricter than the policy, and are ignored; `annulus security` changes the policy"
            );
        }
    }

    /// The JSON of a version. Version 0 contains the initial settings.
    pub(crate) fn document(&self, policy: &InEffect) -> bytes::Bytes {
        match policy.version() {
            0 => Document::new(self.initial.clone()).encode(),
            _ => policy.record.document().clone(),
        }
    }

    /// Whether clients must wait for the policy.
    pub(crate) fn awaits_policy(&self, map: impl FnOnce() -> Option<Arc<Map>>) -> bool {
        !self.knows_policy.load(Ordering::Acquire) && map().is_some_and(|map| map.level >= POLICY_LEVEL)
    }

    /// TLS for links to other members, if they use it. A member whose policy may be outdated uses TLS if another one connects with TLS.
    /// Otherwise the others could reject the link over which it would get the current one.
    pub(crate) fn link_tls(&self, level: u16) -> Option<&MemberTls> {
        let follows_others = level >= POLICY_LEVEL
            && !self.has_refreshed.load(Ordering::Acquire)
            && self.has_tls_peer.load(Ordering::Relaxed);
        self.tls.as_ref().filter(|_| follows_others || self.in_effect().tls.members >= MemberTlsStep::Connect)
    }

    /// TLS for requests to the admin ports of other members, if all accept it. So no member without a certificate joins after that.
    pub(crate) fn admin_tls(&self) -> Option<&MemberTls> {
        self.tls.as_ref().filter(|_| self.in_effect().tls.members >= MemberTlsStep::Accept)
    }

    /// The certificates of this member, whatever the TLS step in effect.
    pub(crate) fn tls(&self) -> Option<&MemberTls> {
        self.tls.as_ref()
    }

    pub(crate) fn note_tls_peer(&self) {
        self.has_tls_peer.store(true, Ordering::Relaxed);
    }

    pub(crate) fn count_plain_link(&self) -> PlainLink<'_> {
        self.plain_links.fetch_add(1, Ordering::Relaxed);
        PlainLink(&self.plain_links)
    }

    pub(crate) fn status(&self) -> MemberSecurity {
        let policy = self.in_effect();
        let mut status = MemberSecurity {
            policy_version: policy.version(),
            clients: policy.clients,
            tls: policy.tls,
            plain_links: self.plain_links.load(Ordering::Relaxed),
            ..MemberSecurity::default()
        };
        if let Some(in_use) = self.tls.as_ref().map(MemberTls::in_use) {
            status.expires_at = Some(in_use.certificate.not_after_s);
            status.certificate = Some(in_use.certificate.fingerprint);
            status.authorities = in_use.authorities.into_iter().map(|ca| ca.fingerprint).collect();
            status.problem = in_use.problem;
        }
        status
    }

    /// Returns the start of the validity of the member's certificate.
    pub(crate) fn certificate_issued_s(&self) -> Option<i64> {
        Some(self.tls.as_ref()?.in_use().certificate.not_before_s)
    }
}

impl Drop for PlainLink<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
