//! The access rules and the token of the load on a store with TLS.

use annulus_access::{Can, Grant, Rule, Subject, Token, VersionedPolicy};
use bytes::Bytes;
use http::Method;
use rand::distr::{Alphanumeric, SampleString};

use crate::annulus::{parse, send};
use crate::error::Failure;
use crate::transport::{Credentials, Transport};

const USER: &str = "load";
const RULES: u32 = 10_000;
/// About the size of a ServiceAccount token.
const TOKEN_BYTES: usize = 1200;

pub(crate) fn random_token() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), TOKEN_BYTES)
}

/// Adds the token and its rules to the policy, unless an earlier attempt has added them. Only one rule matches the load.
pub(crate) async fn allow_load(admin_address: &str, admin: &Credentials, token: &str) -> Result<(), Failure> {
    let (transport, url) = (Transport::http1(admin), format!("{}/admin/v1/policy", admin.url(admin_address)));
    let mut stored: VersionedPolicy = parse(&send(&transport, Method::GET, url.clone(), Bytes::new()).await?)?;
    let policy = &mut stored.policy;
    if policy.rules.contains_key(USER) {
        return Ok(());
    }
    let rule = |allow| Rule { subjects: vec![Subject::user(USER)], allow };
    let keys = |prefix: &str| Grant::keys(prefix, &[Can::Read, Can::Write]);
    policy.tokens.push(Token::new(USER, token.as_bytes()));
    policy.rules.insert(USER.to_owned(), rule(vec![keys("bench/"), Grant::locks("lock-", &[Can::Hold])]));
    for team in 1..RULES {
        policy.rules.insert(format!("team-{team}"), rule(vec![keys(&format!("team-{team}/"))]));
    }
    let body = serde_json::to_vec(&stored).map_err(Failure::from_error)?;
    send(&transport, Method::PUT, url, body.into()).await.map(drop)
}
