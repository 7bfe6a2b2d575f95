//! Static tokens and tokens of ServiceAccounts.

use annulus_access::{Jwk, Policy, Rejection, ServiceAccounts, Token, Verifier};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

const ISSUED: i64 = 1_000_000;
const SUBJECT: &str = "system:serviceaccount:shop:orders";

struct ApiServer(EcdsaKeyPair);

impl ApiServer {
    fn new() -> Self {
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        Self(EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &random).unwrap())
    }

    fn key(&self) -> Jwk {
        let (x, y) = self.0.public_key().as_ref()[1..].split_at(32);
        Jwk { kty: "EC".into(), crv: "P-256".into(), x: BASE64.encode(x), y: BASE64.encode(y), ..Jwk::default() }
    }

    fn sign(&self, header: &Value, claims: &Value) -> Vec<u8> {
        let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = self.0.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64.encode(signature)).into()
    }

    fn token(&self, claims: &Value) -> Vec<u8> {
        self.sign(&json!({"alg": "ES256"}), claims)
    }
}

fn claims() -> Value {
    json!({"iss": "https://issuer", "sub": SUBJECT, "aud": ["other", "store"], "iat": ISSUED, "exp": ISSUED + 3600})
}

fn trusting(keys: Vec<Jwk>) -> Verifier {
    let service_accounts =
        ServiceAccounts { issuers: vec!["https://issuer".into()], audiences: vec!["store".into()], keys };
    Verifier::new(&Policy { service_accounts, ..Policy::default() })
}

#[test]
fn a_token_that_openssl_has_signed_is_valid_only_unchanged() {
    let fixture: Value = serde_json::from_str(include_str!("../fixtures/rs256.json")).unwrap();
    let verifier = trusting(vec![serde_json::from_value(fixture["key"].clone()).unwrap()]);
    let token = fixture["token"].as_str().unwrap().as_bytes();
    assert_eq!(verifier.verify(token, ISSUED).unwrap().subject, SUBJECT);
    for at in 0..token.len() {
        assert!(verifier.verify(&token[..at], ISSUED).is_err(), "truncated to {at}");
        let mut changed = token.to_vec();
        changed[at] ^= 1;
        assert!(verifier.verify(&changed, ISSUED).is_err(), "changed at {at}");
    }
}

#[test]
fn each_wrong_claim_is_rejected() {
    let server = ApiServer::new();
    for (claim, value, expected) in [
        ("aud", json!("store"), None),
        ("aud", json!(["store-2"]), Some(Rejection::Audience)),
        ("aud", Value::Null, Some(Rejection::Audience)),
        ("iss", json!("https://other"), Some(Rejection::Issuer)),
        ("sub", json!("alice"), Some(Rejection::Subject)),
        ("exp", json!(ISSUED + 3601), Some(Rejection::Lifetime)),
        ("exp", Value::Null, Some(Rejection::Lifetime)),
        ("iat", json!(i64::MIN), Some(Rejection::Lifetime)),
        ("exp", json!("never"), Some(Rejection::Unknown)),
        ("exp", json!(ISSUED), Some(Rejection::Expired)),
        ("nbf", json!(ISSUED + 600), Some(Rejection::NotYetValid)),
        ("iat", json!(ISSUED + 600), Some(Rejection::NotYetValid)),
    ] {
        let mut claims = claims();
        claims[claim] = value;
        assert_eq!(trusting(vec![server.key()]).verify(&server.token(&claims), ISSUED).err(), expected, "{claims}");
    }
}

#[test]
fn a_token_cannot_choose_its_algorithm_or_key() {
    let (server, foreign) = (ApiServer::new(), ApiServer::new());
    let verifier = trusting(vec![server.key()]);
    for header in [json!({"alg": "none"}), json!({"alg": "HS256"}), json!({"alg": "ES256", "crit": ["b64"]})] {
        assert!(verifier.verify(&server.sign(&header, &claims()), ISSUED).is_err(), "{header}");
    }
    let own_key = foreign.sign(&json!({"alg": "ES256", "jwk": foreign.key()}), &claims());
    assert_eq!(verifier.verify(&own_key, ISSUED), Err(Rejection::Signature));
}

#[test]
fn keys_of_the_api_server_rotate_with_an_overlap() {
    let (old, new) = (ApiServer::new(), ApiServer::new());
    let accepted = |keys: &[Jwk]| {
        [&old, &new].map(|server| trusting(keys.to_vec()).verify(&server.token(&claims()), ISSUED).is_ok())
    };
    assert_eq!(accepted(&[old.key()]), [true, false]);
    assert_eq!(accepted(&[old.key(), new.key()]), [true, true]);
    assert_eq!(accepted(&[new.key()]), [false, true]);
}

#[test]
fn a_clock_can_be_off_by_five_minutes() {
    let server = ApiServer::new();
    let renewed_at = ISSUED + 48 * 60;
    for now_s in [ISSUED - 300, renewed_at + 300] {
        assert!(trusting(vec![server.key()]).verify(&server.token(&claims()), now_s).is_ok());
    }
}

#[test]
fn a_replaced_static_token_is_valid_until_its_expiry() {
    let (old, new) = (b"the old token of alice", b"the new token of alice");
    let expiring = Token { expires_at: Some(100), ..Token::new("alice", old) };
    let tokens = vec![expiring, Token::new("alice", new), Token::new("bob", b"short")];
    let verifier = Verifier::new(&Policy { tokens: tokens.clone(), ..Policy::default() });
    assert_eq!(verifier.verify(old, 99).unwrap().subject, "alice");
    assert_eq!(verifier.verify(old, 100), Err(Rejection::Expired));
    assert_eq!(verifier.verify(new, 100).unwrap().subject, "alice");
    for wrong in [&new[..20], tokens[1].sha256.as_bytes(), b"short", b""] {
        assert_eq!(verifier.verify(wrong, 0), Err(Rejection::Unknown));
    }
}
