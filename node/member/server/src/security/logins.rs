//! Checks the passwords of logins, and limits the work and the success of guesses.
//!
//! ```text
//!  the turn of its address ─▶ a password that was right before? ──no──▶ the turn of the member ─▶ slow hash ──wrong──▶ pause
//! ```
//!
//! # Invariants
//!
//! - An address has one attempt at a time. A wrong one keeps that turn through its pause, also if its client does not wait.
//! - Wrong passwords take at most half of one core.
//! - An unknown user takes as long as a wrong password.
//!
//! # Why no user is locked after failures
//!
//! Every client that knows the name of a user could then stop that user's programs.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use annulus_access::{MAX_PASSWORD_BYTES, Password, Passwords};
use constant_time_eq::constant_time_eq;
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

/// Time for which a login waits for each of its two turns.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// Minimum time between a wrong password and the next attempt of its address.
const PAUSE: Duration = Duration::from_millis(500);
/// Maximum number of addresses with a running login.
const MAX_ADDRESSES: usize = 4096;

/// The reason why a login has no token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("the user is unknown, or the password is wrong")]
    Wrong,
    #[error("too many logins with passwords are waiting")]
    Busy,
}

/// The turns of a member's logins.
#[derive(Debug, Default)]
pub(crate) struct Logins {
    addresses: Mutex<HashMap<Option<IpAddr>, Weak<Turn<()>>>>,
    hashing: Arc<Turn<()>>,
    known: Arc<Mutex<HashMap<String, Known>>>,
}

/// The last right password of a user.
#[derive(Debug, Clone)]
struct Known {
    /// This entry is valid while the policy has this hash for the user.
    slow_hash: Password,
    fast_hash: [u8; 32],
    token: String,
}

/// The passwords of one version of the policy, with those that were right before.
struct Users {
    passwords: Arc<Passwords>,
    known: Arc<Mutex<HashMap<String, Known>>>,
}

impl Logins {
    /// Returns the token of a user.
    pub(crate) async fn log_in(
        &self,
        passwords: &Arc<Passwords>,
        address: Option<IpAddr>,
        user: &str,
        password: &str,
    ) -> Result<String, Error> {
        let users = Users { passwords: Arc::clone(passwords), known: Arc::clone(&self.known) };
        if passwords.is_empty() || password.len() > MAX_PASSWORD_BYTES {
            return Err(Error::Wrong);
        }
        let turn = wait_for(self.turn_of(address)?).await?;
        if let Some(token) = users.known_token(user, password) {
            return Ok(token);
        }
        let (hashing, user, password) = (Arc::clone(&self.hashing), user.to_owned(), password.to_owned());
        let attempt = tokio::spawn(async move {
            let result = users.check_in_turn(hashing, user, password).await;
            if result.is_err() {
                sleep(PAUSE).await;
            }
            drop(turn);
            result
        });
        attempt.await.unwrap_or(Err(Error::Busy))
    }

    fn turn_of(&self, address: Option<IpAddr>) -> Result<Arc<Turn<()>>, Error> {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(turn) = addresses.get(&address).and_then(Weak::upgrade) {
            return Ok(turn);
        }
        if addresses.len() >= MAX_ADDRESSES {
            addresses.retain(|_, turn| turn.strong_count() > 0);
        }
        let turn = (addresses.len() < MAX_ADDRESSES).then(Arc::default).ok_or(Error::Busy)?;
        addresses.insert(address, Arc::downgrade(&turn));
        Ok(turn)
    }
}

async fn wait_for(turn: Arc<Turn<()>>) -> Result<OwnedMutexGuard<()>, Error> {
    timeout(MAX_WAIT, turn.lock_owned()).await.map_err(|_| Error::Busy)
}

impl Users {
    async fn check_in_turn(self, hashing: Arc<Turn<()>>, user: String, password: String) -> Result<String, Error> {
        let _turn = wait_for(hashing).await?;
        // After a restart, many clients of one user log in at once.
        if let Some(token) = self.known_token(&user, &password) {
            return Ok(token);
        }
        let started = Instant::now();
        let token = spawn_blocking(move || self.check(user, &password)).await.map_err(|_| Error::Busy)?;
        if token.is_none() {
            sleep(started.elapsed()).await;
        }
        token.ok_or(Error::Wrong)
    }

    fn check(&self, user: String, password: &str) -> Option<String> {
        let own = self.passwords.get(&user);
        let token = own.or(self.passwords.values().next())?.check(password.as_bytes()).filter(|_| own.is_some())?;
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|user, _| self.passwords.contains_key(user));
        known.insert(
            user,
            Known { slow_hash: own?.clone(), fast_hash: fast_hash(&token, password), token: token.clone() },
        );
        Some(token)
    }

    fn known_token(&self, user: &str, password: &str) -> Option<String> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner).get(user)?.clone();
        let is_current = self.passwords.get(user) == Some(&known.slow_hash);
        (is_current && constant_time_eq(&known.fast_hash, &fast_hash(&known.token, password))).then_some(known.token)
    }
}

fn fast_hash(token: &str, password: &str) -> [u8; 32] {
    Sha256::new().chain_update(token).chain_update(password).finalize().into()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    fn users() -> Arc<Passwords> {
        Arc::new([("alice".to_owned(), Password::new(b"secret", 7, 1000))].into())
    }

    fn address(number: u8) -> Option<IpAddr> {
        Some([127, 0, 0, number].into())
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_right_user_and_password_get_a_token() {
        let (logins, users) = (Logins::default(), users());
        for _ in 0..2 {
            for (user, password) in [("alice", "Secret"), ("alice", ""), ("bob", "secret")] {
                assert_eq!(logins.log_in(&users, address(1), user, password).await, Err(Error::Wrong));
            }
            let token = logins.log_in(&users, address(1), "alice", "secret").await;
            assert_eq!(token.ok(), users["alice"].check(b"secret"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_right_password_is_remembered_until_it_is_changed() {
        let logins = Logins::default();
        let token = logins.log_in(&users(), address(1), "alice", "secret").await;
        assert_eq!(logins.log_in(&users(), address(1), "alice", "secret").now_or_never(), Some(token));
        let changed = Arc::new([("alice".to_owned(), Password::new(b"new", 7, 1000))].into());
        assert_eq!(logins.log_in(&changed, address(1), "alice", "secret").await, Err(Error::Wrong));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_gets_few_guesses_and_delays_no_other_address() {
        let (logins, users) = (Logins::default(), users());
        let flood = join_all((0..1000).map(|_| logins.log_in(&users, address(1), "alice", "guess")));
        let other = async {
            let started = Instant::now();
            (logins.log_in(&users, address(2), "alice", "secret").await.is_ok(), started.elapsed() < PAUSE)
        };
        let (results, other) = tokio::join!(flood, other);
        let guesses = results.iter().filter(|result| **result == Err(Error::Wrong)).count();
        assert!((1..=5).contains(&guesses) && other == (true, true), "{guesses} {other:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_guess_keeps_the_turn_of_its_address() {
        let (logins, users) = (Logins::default(), users());
        logins.log_in(&users, address(1), "alice", "secret").await.unwrap();
        let started = Instant::now();
        assert_eq!(logins.log_in(&users, address(1), "alice", "guess").now_or_never(), None);
        logins.log_in(&users, address(1), "alice", "secret").await.unwrap();
        assert!(started.elapsed() >= PAUSE);
    }
}
