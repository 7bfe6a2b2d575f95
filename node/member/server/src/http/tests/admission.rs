//! The order of the admission steps. Most requests here would fail several steps, and go to both APIs.

use annulus_access::Policy;
use annulus_core::map::policy::Record;
use annulus_core::partition::keyspace::KEYSPACE_LEVEL;
use annulus_tls::issue::{Authority, Validity};
use annulus_tls::{Connector, DEFAULT_MEMBER_NAME, MemberFiles, MemberTls, Options, unix_time};
use futures_util::future::join_all;
use serde_json::json;
use tempfile::NamedTempFile;

use super::*;
use crate::security::audit::Audit;
use crate::security::{Security, follow};

/// A write of each API.
const WRITES: [&str; 2] = ["PUT /v1/kv/a", "POST /v3/kv/put"];
const BODY: &[u8] = br#"{"key":"YQ=="}"#;
const CROSS_SITE: &str = "Sec-Fetch-Site: cross-site";

/// A member that requires TLS and credentials. The users `reader` and `limited` may only read, in both APIs.
struct Secured {
    server: Server,
    authority: Authority,
    audit_log: NamedTempFile,
}

fn policy() -> Record {
    let subjects = json!([{"user": "reader"}, {"user": "limited"}]);
    let rules = json!({"a": {"subjects": subjects, "allow": [{"keys": "", "can": ["read"]}]}});
    let document = json!([
        {"clients": "Authenticated", "tls": {"clients": "Required", "members": "Required"}, "rules": rules},
        {"a": {"subjects": subjects, "keyspace": "shop", "can": ["read"]}},
        {"a": {"subjects": [{"user": "limited"}], "requests_per_second": 1}},
    ]);
    Record::new(1, document.to_string().into())
}

fn validity() -> Validity {
    Validity::starting(unix_time(), 3600)
}

/// Runs a test, and checks that none of its requests has reached a partition.
fn secured(test: impl AsyncFnOnce(&Secured)) {
    run(async {
        let (authority, audit_log) = (Authority::new("test", validity()).unwrap(), NamedTempFile::new().unwrap());
        let (certificate, key) = authority.member(DEFAULT_MEMBER_NAME, &[], validity()).unwrap().to_pem();
        let files =
            MemberFiles { certificate, key, ca: authority.0.to_pem().0, member_name: DEFAULT_MEMBER_NAME.into() };
        let audit = Audit::open(audit_log.path()).unwrap();
        let security = Arc::new(Security::new(Some(MemberTls::new(files).unwrap()), Policy::default(), audit));
        let fake = Fake::new();
        fake.set_level(KEYSPACE_LEVEL);
        fake.scripted.borrow_mut().push_back(Reply::Policy(Some(policy())));
        follow::refresh(&security, &*fake).await.unwrap();
        fake.submitted.take();
        let resources = Resources::new(Limits::default(), Arc::new(Metrics::new()), security, Activity::default());
        let member = Secured { server: Server::serve(Port::Client, fake, resources).await, authority, audit_log };
        test(&member).await;
        assert!(member.server.fake.submitted.borrow().is_empty());
    });
}

impl Secured {
    /// Sends a request over TLS, with the certificate of a user.
    async fn call(&self, user: Option<&str>, request: &str, headers: &[&str]) -> RawResponse {
        let identity = user.map(|user| self.authority.user(user, validity()).unwrap().to_pem());
        let connector = Connector::new(Options { ca: Some(self.authority.0.to_pem().0), identity, server_name: None });
        let stream = connector.unwrap().connect(DEFAULT_MEMBER_NAME, self.server.connect().await.stream).await.unwrap();
        Client { stream, unread: Vec::new() }.call(request, headers, BODY).await
    }

    /// Waits for the audit log, and compares the subject and the status of all its lines.
    async fn assert_audited(&self, expected: &[(Option<&str>, u16)]) {
        const END: &str = "end\n";
        self.server.resources.security.audit.change(END);
        let read = || std::fs::read_to_string(self.audit_log.path()).unwrap();
        while !read().ends_with(END) {
            tokio::task::yield_now().await;
        }
        let text = read();
        let lines = text.trim_end_matches(END).lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        assert_eq!(Value::from_iter(lines.map(|line| json!([line["subject"], line["status"]]))), json!(expected));
    }
}

#[track_caller]
fn assert_rejected(response: &RawResponse, status: u16, part: &str) {
    let body = String::from_utf8_lossy(&response.body);
    assert!(response.status == status && body.contains(part), "{} {body}", response.status);
}

#[test]
fn the_policy_comes_first_except_for_probes() {
    secured(async |member| {
        member.server.resources.security.note_damaged_copy();
        for response in join_all(WRITES.map(|write| member.server.call(write, &[CROSS_SITE], BODY))).await {
            assert_rejected(&response, 503, "has not received the store's policy");
        }
        for probe in ["/healthz", "/health"] {
            assert_eq!(member.server.get(probe).await.status, 200, "{probe}");
        }
        member.assert_audited(&[]).await;
    });
}

#[test]
fn the_identity_comes_before_the_site() {
    secured(async |member| {
        for write in WRITES {
            assert_rejected(&member.server.call(write, &[CROSS_SITE], BODY).await, 400, "accepts only TLS");
            assert_rejected(&member.call(None, write, &[CROSS_SITE, "Authorization: Bearer x"]).await, 401, "invalid");
        }
        member.assert_audited(&[(None, 400), (None, 401)].repeat(2)).await;
    });
}

#[test]
fn the_rate_comes_before_the_site_and_the_right() {
    secured(async |member| {
        let mut audited = Vec::new();
        for write in WRITES {
            // One request in each second passes the limit.
            let response = loop {
                match member.call(Some("limited"), write, &[CROSS_SITE]).await {
                    response if response.status == 403 && audited.len() < 20 => audited.push((Some("limited"), 403)),
                    response => break response,
                }
            };
            assert_rejected(&response, 429, "limit of 1 request per second");
        }
        member.assert_audited(&audited).await;
    });
}

#[test]
fn the_site_comes_before_the_right() {
    secured(async |member| {
        for (write, denial) in WRITES.into_iter().zip(["does not have the right", "permission denied"]) {
            assert_rejected(&member.call(Some("reader"), write, &[CROSS_SITE]).await, 403, "another site");
            assert_rejected(&member.call(Some("reader"), write, &[]).await, 403, denial);
        }
        member.assert_audited(&[(Some("reader"), 403); 4]).await;
    });
}

#[test]
fn an_etcd_call_needs_credentials_and_a_keyspace() {
    secured(async |member| {
        let range = "POST /v3/kv/range";
        assert_rejected(&member.call(None, range, &[]).await, 400, "user name is empty");
        assert_rejected(&member.call(Some("other"), range, &[]).await, 403, "permission denied");
        assert_rejected(&member.call(Some("reader"), range, &["Annulus-Keyspace: b"]).await, 403, "permission denied");
        assert_rejected(&member.call(Some("reader"), range, &["Annulus-Keyspace: ?"]).await, 400, "Annulus-Keyspace");
        member.assert_audited(&[(None, 401), (Some("other"), 403), (Some("reader"), 403)]).await;
    });
}

#[test]
fn an_etcd_login_needs_tls_and_the_same_site() {
    secured(async |member| {
        let login = "POST /v3/auth/authenticate";
        assert_rejected(&member.server.call(login, &[], BODY).await, 400, "accepts only TLS");
        assert_rejected(&member.call(None, login, &[CROSS_SITE]).await, 403, "another site");
        member.assert_audited(&[(None, 400), (None, 403)]).await;
    });
}
