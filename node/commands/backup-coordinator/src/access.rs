//! Keeps a copy of a store from being more open than its source, and restores the access rules.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_access::{AuditRules, FullPolicy};
use annulus_api::caller::Caller;
use annulus_api::problem::Kind;
use annulus_api::role::RoleState;
use annulus_api::route::Route;
use annulus_backup::{Audience, Point, Repository};
use annulus_client::Client;
use annulus_client::admin::Admin;
use annulus_types::keyspace::Name;

use crate::error::Error;
use crate::role;
use crate::store::Store;

/// Number of attempts at a change of the policy, while other clients change it too.
const MAX_ATTEMPTS: usize = 8;

fn audience(state: &RoleState) -> Audience {
    Audience { is_authenticated: state.is_authenticated, open_namespaces: state.open_namespaces.clone() }
}

/// Fails if a standby admits clients that its primary keeps out.
pub(crate) fn check_standby(standby: &RoleState, primary: &Audience) -> Result<(), Error> {
    audience(standby).beyond(primary).map(Error::MoreOpen).map_or(Ok(()), Err)
}

fn check(target: &Audience, source: &Audience) -> Result<(), Error> {
    target.beyond(source).map(Error::RestoreMoreOpen).map_or(Ok(()), Err)
}

/// Fails if a store admits clients that the store of the point has kept out.
pub(crate) async fn check_store(admin: &Admin, point: &Point) -> Result<(), Error> {
    if !point.audience.is_authenticated {
        return Ok(());
    }
    check(&audience(&role::read(admin, true).await?), &point.audience)
}

/// Like [`check_store`], for a client that may lack the right `admin`.
pub async fn check_keys(client: &Client, point: &Point) -> Result<(), Error> {
    if !point.audience.is_authenticated {
        return Ok(());
    }
    let caller = client.report(Route::Caller.path(), Duration::ZERO).await?;
    let unreadable = |error: serde_json::Error| annulus_client::Error::UnexpectedAnswer { reason: error.to_string() };
    let Caller { open, open_namespaces, .. } = serde_json::from_slice(&caller).map_err(unreadable)?;
    check(&Audience { is_authenticated: !open, open_namespaces }, &point.audience)
}

/// Like [`check_store`], for one keyspace. Also in an open store, only `default` is public.
pub async fn check_keyspace(store: &Store, point: &Point, from: &Name, into: &Name) -> Result<(), Error> {
    if !point.audience.is_authenticated && (*from == Name::DEFAULT || *into != Name::DEFAULT) {
        return Ok(());
    }
    let of_keyspaces = |is_authenticated| Audience { is_authenticated, open_namespaces: Vec::new() };
    check(&of_keyspaces(role::read(&store.admin, true).await?.is_authenticated), &of_keyspaces(true))
}

/// Adds the rules, limits and credentials of a point to the store's. Returns false if the point has none that the store lacks.
pub(crate) async fn restore_policy(admin: &Admin, repository: &Repository, point: &Point) -> Result<bool, Error> {
    let Some(saved) = point.policy(repository).await? else { return Ok(false) };
    let saved: FullPolicy = serde_json::from_value(saved).map_err(|error| Error::PolicyConflict(error.to_string()))?;
    let mut attempts = 0;
    loop {
        let own = admin.full_policy().await?;
        let merged = merge(own.clone(), saved.clone());
        if merged == own {
            return Ok(attempts > 0);
        }
        let validated = merged.policy.validate().and_then(|()| merged.validate_keyspace_rules());
        let validated = validated.and_then(|()| merged.validate_limits_and_audit());
        validated.map_err(|invalid| Error::PolicyConflict(invalid.0))?;
        attempts += 1;
        match admin.put_full_policy(&merged).await {
            Err(annulus_client::Error::Conflict(problem))
                if problem.kind() == Kind::PolicyChanged.slug() && attempts < MAX_ATTEMPTS => {}
            result => return Ok(result.map(|_| true)?),
        }
    }
}

/// The store keeps its settings, because they belong to its certificates and its Kubernetes. It also keeps each rule that it has, with all parts,
/// and the credentials of each user that has some.
fn merge(mut own: FullPolicy, saved: FullPolicy) -> FullPolicy {
    fn add<T>(
        own: &mut Option<BTreeMap<String, T>>,
        saved: Option<BTreeMap<String, T>>,
        is_new: impl Fn(&str) -> bool,
    ) {
        for (name, value) in saved.into_iter().flatten().filter(|(name, _)| is_new(name)) {
            own.get_or_insert_default().entry(name).or_insert(value);
        }
    }
    let before = own.clone();
    let has_rule = |name: &str| {
        before.policy.rules.contains_key(name)
            || before.keyspace_rules.as_ref().is_some_and(|rules| rules.contains_key(name))
            || before.prefix_rules.as_ref().is_some_and(|rules| rules.contains_key(name))
    };
    let has_token = |user: &str| before.policy.tokens.iter().any(|token| token.user == user);
    own.policy.rules.extend(saved.policy.rules.into_iter().filter(|(name, _)| !has_rule(name)));
    own.policy.tokens.extend(saved.policy.tokens.into_iter().filter(|token| !has_token(&token.user)));
    add(&mut own.keyspace_rules, saved.keyspace_rules, |name| !has_rule(name));
    add(&mut own.prefix_rules, saved.prefix_rules, |name| !has_rule(name));
    add(&mut own.limits, saved.limits, |name| !has_rule(name));
    own.audit = own.audit.filter(|audit| *audit != AuditRules::default()).or(saved.audit);
    add(&mut own.passwords, saved.passwords, |_| true);
    own
}
