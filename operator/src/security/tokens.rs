//! Hashes of the tokens in the Secrets of `spec.security.tokens`. The tokens themselves are not kept.

use std::collections::BTreeSet;

use annulus_access::{MIN_TOKEN_BYTES, Token, check_user_name};
use annulus_crds::security::{PREVIOUS_TOKEN_KEY, TOKEN_KEY, TokenSecret};
use futures_util::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::Secret;

use super::blocker::{Blocker, Reason};
use super::objects::{CONCURRENCY, Objects, failed};
use crate::kubernetes::absence::Find;

#[derive(Default)]
pub(super) struct Tokens {
    hashes: Vec<Token>,
    /// Users whose Secret could not be read. They keep their tokens. A deleted Secret revokes them.
    unknown: BTreeSet<String>,
}

impl Tokens {
    pub(super) async fn read(objects: &Objects<'_>, blockers: &mut Vec<Blocker>) -> Self {
        let (api, entries) = (objects.api::<Secret>(objects.namespace), &objects.resource.spec.security.tokens);
        let reads: Vec<_> = entries.iter().map(|entry| api.find(&entry.secret_name)).collect();
        let secrets: Vec<_> = stream::iter(reads).buffered(CONCURRENCY).collect().await;
        let mut tokens = Self::default();
        for (TokenSecret { user, secret_name }, secret) in entries.iter().zip(secrets) {
            match secret {
                Ok(Some(secret)) => {
                    let errors = [TOKEN_KEY, PREVIOUS_TOKEN_KEY].map(|key| tokens.add(user, &secret, key).err());
                    let explain = |error| Reason::TokenInvalid.because(format!("Secret {secret_name} of user {user}: {error}"));
                    blockers.extend(errors.into_iter().flatten().map(explain));
                }
                Ok(None) => blockers.push(Reason::SecretMissing.because(format!(
                    "Secret {secret_name} does not exist, so it gives user {user} no token: create it, or remove it from spec.security.tokens"
                ))),
                Err(error) => {
                    tokens.unknown.insert(user.clone());
                    blockers.push(failed::<Secret>("read", objects.namespace, secret_name, &error));
                }
            }
        }
        tokens
    }

    fn add(&mut self, user: &str, secret: &Secret, key: &str) -> Result<(), String> {
        let token =
            secret.data.as_ref().and_then(|data| data.get(key)).map(|bytes| bytes.0.trim_ascii()).unwrap_or_default();
        if token.is_empty() && key == PREVIOUS_TOKEN_KEY {
            return Ok(());
        }
        check_user_name(user)?;
        if token.len() < MIN_TOKEN_BYTES || !token.iter().all(u8::is_ascii_graphic) {
            return Err(format!(
                "the key `{key}` must have at least {MIN_TOKEN_BYTES} ASCII characters without spaces, as from `openssl rand -hex 32`"
            ));
        }
        let hash = Token::new(user, token);
        let other = self.hashes.iter().find(|other| is_shared(other, &hash)).map(|other| other.user.clone());
        self.hashes.push(hash);
        other.map_or(Ok(()), |other| Err(format!("user {other} has the same token, so it is valid for neither")))
    }

    /// The tokens that replace those of the store.
    pub(super) fn replacing(&self, current: &[Token]) -> Vec<Token> {
        let all = || self.hashes.iter().chain(current.iter().filter(|token| self.unknown.contains(&token.user)));
        let mut tokens: Vec<Token> =
            all().filter(|token| !all().any(|other| is_shared(token, other))).cloned().collect();
        tokens.sort_by(|a, b| (&a.user, &a.sha256).cmp(&(&b.user, &b.sha256)));
        tokens.dedup();
        tokens
    }
}

fn is_shared(a: &Token, b: &Token) -> bool {
    a.sha256 == b.sha256 && a.user != b.user
}
