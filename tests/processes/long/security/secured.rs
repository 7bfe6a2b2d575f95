//! A store whose members have certificates.

use std::path::Path;
use std::time::Duration;

use annulus_access::{
    Can, Clients, Grant, MemberSecurity, MemberTlsStep, Policy, Rule, Subject, Token, VersionedPolicy,
};
use annulus_harness::{HttpResponse, Store, until};
use annulus_tls::issue::{Authority, Pair, Validity};
use annulus_tls::{Connector, DEFAULT_MEMBER_NAME, Options, Pem, unix_time};
use serde_json::json;
use tempfile::TempDir;

use super::connection::Connection;

pub const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// A busy machine must not cause elections, which would fail requests.
pub const LONG_ELECTION_TIMEOUT: (&str, &str) = ("ANNULUS_ELECTION_TIMEOUT", "2s");

pub struct Secured {
    pub store: Store,
    pub ca: Authority,
    pub environment: Vec<(&'static str, &'static str)>,
    /// Indices of the members that a change waits for. Changes are sent to the first one.
    pub running: Vec<usize>,
    folder: TempDir,
}

pub fn one_day() -> Validity {
    Validity::starting(unix_time(), 24 * 3600)
}

pub fn token_of(user: &str) -> String {
    format!("the-secret-token-of-{user}")
}

/// All rights on keys and locks with a prefix.
pub fn owning(prefix: &str) -> Vec<Grant> {
    vec![Grant::keys(prefix, &[Can::Read, Can::Write]), Grant::locks(prefix, &[Can::Hold, Can::Inspect])]
}

pub fn add_user(policy: &mut Policy, user: &str, allow: &[Grant]) {
    policy.tokens.push(Token::new(user, token_of(user).as_bytes()));
    if !allow.is_empty() {
        policy.rules.insert(user.to_owned(), Rule { subjects: vec![Subject::user(user)], allow: allow.to_vec() });
    }
}

fn write(folder: &Path, name: &str, text: &str) {
    std::fs::write(folder.join("next"), text).unwrap();
    std::fs::rename(folder.join("next"), folder.join(name)).unwrap();
}

pub fn member_pair(ca: &Authority) -> Pair {
    ca.member(DEFAULT_MEMBER_NAME, &["127.0.0.1".to_owned()], one_day()).unwrap()
}

impl Secured {
    /// A store that does not use its certificates yet.
    pub async fn open(members: usize) -> Self {
        let (folder, ca) = (TempDir::new().unwrap(), Authority::new("test", one_day()).unwrap());
        let Pair { certificate, key } = member_pair(&ca);
        let mut environment = vec![LONG_ELECTION_TIMEOUT];
        for (variable, name, text) in [
            ("ANNULUS_TLS_CA", "ca.crt", ca.0.certificate.as_str()),
            ("ANNULUS_TLS_CERT", "member.crt", &certificate),
            ("ANNULUS_TLS_KEY", "member.key", &key),
            ("ANNULUS_AUDIT_LOG", "audit", ""),
        ] {
            write(folder.path(), name, text);
            environment.push((variable, folder.path().join(name).display().to_string().leak()));
        }
        let (store, running) = (Store::with(&vec![""; members], &environment).await, Vec::from_iter(0..members));
        store.until_balanced(&running).await;
        Self { store, ca, environment, running, folder }
    }

    /// An authenticated store. Each user has a token.
    pub async fn with_users(members: usize, users: &[(&str, Vec<Grant>)]) -> Self {
        let secured = Self::open(members).await;
        for step in &MemberTlsStep::ALL[1..] {
            secured.change(|policy| policy.tls.members = *step).await;
        }
        let authenticate = |policy: &mut Policy| {
            policy.clients = Clients::Authenticated;
            users.iter().for_each(|(user, allow)| add_user(policy, user, allow));
        };
        secured.change(authenticate).await;
        secured
    }

    pub fn write(&self, name: &str, text: &str) {
        write(self.folder.path(), name, text);
    }

    /// The audit log, as soon as it contains this text.
    pub async fn audited(&self, text: &str) -> String {
        let read = || std::fs::read_to_string(self.folder.path().join("audit")).ok();
        until(text, WAIT_LIMIT, async || read().filter(|log| log.contains(text))).await
    }

    pub fn connector(&self, certificate: Option<&Pair>) -> Connector {
        let ca = Some(Pem::File(self.folder.path().join("ca.crt")));
        Connector::new(Options { ca, identity: certificate.map(Pair::to_pem), server_name: None }).unwrap()
    }

    pub fn operator(&self) -> Connector {
        self.connector(Some(&self.ca.operator(DEFAULT_MEMBER_NAME, one_day()).unwrap()))
    }

    pub async fn user(&self, index: usize, user: &str) -> Connection {
        let (address, tls) = (&self.store.spec(index).client_address, self.connector(None));
        until("a member listens", WAIT_LIMIT, async || {
            Connection::open(address, Some(&tls), Some(token_of(user))).await.ok()
        })
        .await
    }

    pub async fn admin(&self, index: usize) -> Connection {
        let (address, tls) = (&self.store.spec(index).admin_address, self.operator());
        until("a member listens", WAIT_LIMIT, async || Connection::open(address, Some(&tls), None).await.ok()).await
    }

    pub async fn try_change(&self, edit: impl Fn(&mut Policy)) -> HttpResponse {
        let mut admin = self.admin(self.running[0]).await;
        let read = async || serde_json::from_slice(&admin.send("GET /admin/v1/policy", "").await.body).ok();
        let mut current: VersionedPolicy = until("the policy is read", WAIT_LIMIT, read).await;
        edit(&mut current.policy);
        admin.send("PUT /admin/v1/policy", json!(current)).await
    }

    /// Changes the policy, and waits until it is in effect.
    pub async fn change(&self, edit: impl Fn(&mut Policy)) -> u64 {
        let attempt =
            async || Some(self.try_change(&edit).await).filter(|response| !matches!(response.status, 409 | 503 | 504));
        let response = until("the policy is accepted", WAIT_LIMIT, attempt).await;
        let version = response.json()["version"].as_u64().unwrap_or_else(|| panic!("{}", response.text()));
        self.until_all("the policy is in effect", |status| status.policy_version == version).await;
        version
    }

    pub async fn until_all(&self, what: &str, holds: impl Fn(&MemberSecurity) -> bool) {
        for index in &self.running {
            let mut admin = self.admin(*index).await;
            let check = async || {
                let status = admin.expect(200, "GET /admin/v1/status", "").await.json()["security"].take();
                holds(&serde_json::from_value(status).unwrap()).then_some(())
            };
            until(what, WAIT_LIMIT, check).await;
        }
    }
}
