//! Changes the security policy of a store, and waits until its members have applied the change.
//!
//! ```text
//!  read ─▶ edit ─▶ validate ─▶ put ─▶ wait for the reachable members
//!   ▲                           │ another change came first, members are not ready, or the response was lost
//!   └───────────────────────────┘
//! ```

use std::time::Duration;

use annulus_access::FullPolicy;
use annulus_api::problem::Kind;
use annulus_client::admin::Admin;
use annulus_client::{Client, Error, Problem};
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::problem::kind_of;
use annulus_command::{eprintln, keyspaces, troubleshooting};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(50);
/// A wait is reported after this time.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// Reads and changes the policy of one store.
#[derive(Debug)]
pub struct Editor {
    pub(crate) client: Client,
    pub(crate) admin: Admin,
    /// Names and admin addresses.
    members: Vec<(String, String)>,
    /// Timeout of one change, and of the wait after it.
    timeout: Duration,
}

impl Editor {
    pub(crate) async fn connect(connect: &Connect) -> Result<Self, Failure> {
        let client = connect.client()?;
        let ring = client.ring().await?;
        let members =
            ring.members.iter().filter_map(|member| Some((member.name.clone(), member.admin_address.clone()?)));
        Ok(Self { admin: client.admin().await?, client, members: members.collect(), timeout: connect.timeout })
    }

    /// For the members with these names and admin addresses.
    pub fn at(client: Client, members: Vec<(String, String)>, timeout: Duration) -> Result<Self, Failure> {
        let admin = client.admin_at(members.iter().map(|(_, address)| address.as_str()))?;
        Ok(Self { client, admin, members, timeout })
    }

    pub(crate) async fn read(&self) -> Result<FullPolicy, Failure> {
        self.admin.full_policy().await.map_err(|error| match error {
            Error::Refused(problem) if problem.status == 404 => Failure::Refused(
                "the release of the members has no security policy; start them with a newer one. Nothing was changed."
                    .to_owned(),
            ),
            error => error.into(),
        })
    }

    /// Applies `edit`, and returns the new policy. `edit` can run several times, also on its own result.
    pub async fn change(&self, edit: impl Fn(&mut FullPolicy)) -> Result<FullPolicy, Failure> {
        let mut doubt = None;
        let stored = self.store(edit, &mut doubt).await.map_err(|failure| match doubt {
            Some(reason) => Failure::OutcomeUnknown(format!(
                "outcome unknown: {reason}\n  The policy may have been changed. It is safe to repeat the command."
            ))
            .see(troubleshooting::OUTCOME_UNKNOWN),
            None => failure,
        })?;
        let waits =
            self.members.iter().map(async |(name, address)| (name, self.applies(address, stored.version).await));
        for (name, _) in join_all(waits).await.into_iter().filter(|(_, has_applied)| !has_applied) {
            eprintln!(
                "annulus: {name} has not confirmed the change. It uses its last policy until it reaches the other members."
            );
        }
        if self.admin.policy().await.is_err_and(|error| error.is_denied()) {
            eprintln!(
                "annulus: these credentials no longer have the right `admin`; admin.crt of `annulus certs` always has it"
            );
        }
        Ok(stored)
    }

    /// Sets `doubt` if an attempt may have changed the policy.
    async fn store(&self, edit: impl Fn(&mut FullPolicy), doubt: &mut Option<String>) -> Result<FullPolicy, Failure> {
        let (began, mut reported) = (Instant::now(), String::new());
        loop {
            let mut next = self.read().await?;
            let supports_keyspaces = next.keyspace_rules.is_some();
            let supports_limits = next.limits.is_some();
            let supports_passwords = next.passwords.is_some();
            edit(&mut next);
            let validated = next.policy.validate().and_then(|()| next.validate_keyspace_rules());
            let validated = validated.and_then(|()| next.validate_limits_and_audit());
            validated.map_err(|invalid| Failure::Refused(format!("{invalid}. Nothing was changed.")))?;
            let reason = match self.admin.put_full_policy(&next).await {
                Ok(version) => {
                    next.version = version;
                    return Ok(next);
                }
                // An older member reports only an unknown field.
                Err(Error::Refused(problem))
                    if kind_of(&problem) == Some(Kind::InvalidJson)
                        && !supports_passwords
                        && (next.passwords.is_some() || next.prefix_rules.is_some()) =>
                {
                    return Err(needs_release(
                        "passwords, and rules for prefixes of keyspaces, all keyspaces or all certificates,",
                    ));
                }
                Err(Error::Refused(problem))
                    if kind_of(&problem) == Some(Kind::InvalidJson)
                        && !supports_limits
                        && (next.limits.is_some() || next.audit.is_some()) =>
                {
                    return Err(needs_release("limits and audited prefixes"));
                }
                Err(Error::Refused(problem))
                    if kind_of(&problem) == Some(Kind::InvalidJson)
                        && !supports_keyspaces
                        && next.keyspace_rules.is_some() =>
                {
                    return Err(keyspaces::unsupported());
                }
                Err(Error::Conflict(problem)) if is_temporary(&problem) => problem.detail,
                Err(Error::OutcomeUnknown { reason }) => doubt.insert(reason).clone(),
                Err(error) => return Err(error.into()),
            };
            if began.elapsed() >= self.timeout {
                return Err(Failure::Unavailable(format!(
                    "{reason}\n  Repeat the command to continue; increase --timeout to wait longer."
                ))
                .see(troubleshooting::FIRST_STEPS));
            }
            if began.elapsed() >= NOTICE_AFTER && reason != reported {
                eprintln!("annulus: waiting: {reason}");
                reported = reason;
            }
            // Random, so that concurrent commands do not conflict again.
            sleep(POLL.mul_f64(rand::random_range(1.0..4.0))).await;
        }
    }

    /// Waits until a member uses this version or a newer one.
    async fn applies(&self, address: &str, version: u64) -> bool {
        let until = Instant::now() + self.timeout;
        loop {
            match self.client.nodes().status(address).await.map(|status| status.security()) {
                Ok(Some(security)) if security.policy_version >= version => return true,
                Ok(Some(_)) if Instant::now() < until => sleep(POLL).await,
                Ok(_) => return false,
                // The change has removed this client's own access.
                Err(error) => return error.is_denied(),
            }
        }
    }
}

fn needs_release(features: &str) -> Failure {
    let reason =
        format!("{features} work only when all members run a release that supports them. Nothing was changed.");
    Failure::Refused(reason).see(Kind::UpdateUnfinished.slug())
}

fn is_temporary(conflict: &Problem) -> bool {
    matches!(kind_of(conflict), Some(Kind::PolicyChanged | Kind::UpdateUnfinished | Kind::TlsStepWaits))
}
