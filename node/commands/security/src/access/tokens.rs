//! `annulus access token`: static tokens of users. Only their hashes are sent to the store.

use std::io::{self, Write};
use std::time::Duration;

use annulus_access::Token;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format};
use annulus_tls::unix_time;
use serde_json::{Value, json};

use crate::args::{CreateToken, RevokeTokens, Show, Tokens};
use crate::policy::Editor;
use crate::rules;
use crate::staged_file::{PRIVATE, StagedFile};

pub(super) async fn run(command: Tokens) -> Result<(), Failure> {
    match command {
        Tokens::Create(arguments) => create(&arguments).await,
        Tokens::List(arguments) => list(&arguments).await,
        Tokens::Revoke(arguments) => revoke(&arguments).await,
    }
}

/// Generates a token of 256 random bits, followed by a newline. The prefix lets secret scanners detect it.
pub fn generate() -> String {
    format!("annulus_{:032x}{:032x}\n", rand::random::<u128>(), rand::random::<u128>())
}

/// Returns the first eight characters of the token's hash.
fn id(token: &Token) -> String {
    format!("{:.8}", token.sha256)
}

async fn create(CreateToken { user, file, lifetime, overlap, connect }: &CreateToken) -> Result<(), Failure> {
    let editor = Editor::connect(connect).await?;
    let (secret, now_s) = (generate(), unix_time());
    let after = |time: Duration| now_s.saturating_add_unsigned(time.as_secs().max(1));
    let token = Token { expires_at: lifetime.map(after), ..Token::new(user, secret.as_bytes()) };
    // Clients may read the file at any time, so it is replaced only after the members accept the token.
    let staged = file.as_ref().map(|path| StagedFile::write(path, &secret, PRIVATE)).transpose()?;
    let policy = editor.change(|full| add(&mut full.policy.tokens, &token, overlap.map(after), now_s)).await?;
    match staged {
        Some(staged) => staged.commit()?,
        None => write!(io::stdout(), "{secret}")?,
    }
    eprintln!("Created the token {} of `{user}`.", id(&token));
    if rules::of_subject(&policy, user).is_empty() {
        eprintln!("annulus: no rule names `{user}` yet; add one with `annulus access apply`");
    }
    Ok(())
}

/// Adds a token. Shortens the lifetime of the user's other tokens, and removes the expired ones.
fn add(tokens: &mut Vec<Token>, new: &Token, others_expire_at: Option<i64>, now_s: i64) {
    tokens.retain(|token| token != new && (token.user != new.user || token.expires_at.is_none_or(|at| at > now_s)));
    for other in tokens.iter_mut().filter(|token| token.user == new.user) {
        other.expires_at = other.expires_at.into_iter().chain(others_expire_at).min();
    }
    tokens.push(new.clone());
}

async fn list(arguments: &Show) -> Result<(), Failure> {
    let mut tokens = Editor::connect(&arguments.connect).await?.read().await?.policy.tokens;
    tokens.sort_by(|one, other| one.user.cmp(&other.user));
    let object =
        |token: &Token| json!({"user": token.user, "id": id(token), "expires_at": token.expires_at.map(output::date)});
    let row = |token: &Token| {
        let expiry = match token.expires_at {
            None => "never".to_owned(),
            Some(at) if at <= unix_time() => "expired".to_owned(),
            Some(at) => output::date(at),
        };
        vec![token.user.clone(), id(token), expiry]
    };
    let text = match arguments.output {
        Format::Json => tokens.iter().map(object).collect::<Value>().to_string(),
        Format::Text => {
            output::table(&["user", "id", "expires"], &[], &tokens.iter().map(row).collect::<Vec<_>>()).join("\n")
        }
    };
    Ok(writeln!(io::stdout(), "{text}")?)
}

async fn revoke(RevokeTokens { user, id: only, connect }: &RevokeTokens) -> Result<(), Failure> {
    let editor = Editor::connect(connect).await?;
    let is_named = |token: &Token| token.user == *user && only.as_ref().is_none_or(|only| *only == id(token));
    let mut revoked = editor.read().await?.policy.tokens;
    revoked.retain(is_named);
    if revoked.is_empty() {
        return Err(Failure::Refused("there is no such token; `annulus access token list` lists them".to_owned()));
    }
    editor.change(|full| full.policy.tokens.retain(|token| !is_named(token))).await?;
    Ok(revoked.iter().try_for_each(|token| writeln!(io::stdout(), "{} revoked", id(token)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_only_shortens_the_other_tokens_of_its_user() {
        let token = |user: &str, expires_at| Token { expires_at, ..Token::new(user, generate().as_bytes()) };
        let mut tokens =
            vec![token("alice", Some(5)), token("alice", Some(20)), token("alice", None), token("bob", None)];
        let new = token("alice", None);
        for _ in 0..2 {
            add(&mut tokens, &new, Some(30), 10);
            assert_eq!(
                tokens.iter().map(|token| token.expires_at).collect::<Vec<_>>(),
                [Some(20), Some(30), None, None]
            );
        }
    }
}
