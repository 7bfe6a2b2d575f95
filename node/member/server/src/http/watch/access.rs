//! The part of a watch that its caller may see, now and after the rules change.
//!
//! If the rules hide some of the requested names, each id ends with a scope: a dot and a hash of the visible names. A client that
//! returns with another scope needs a reset, because the rules changed while it was away.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_access::Can;
use annulus_api::route::{Right, Route};
use annulus_core::changes::codec::write_filter;
use annulus_core::changes::{Filter, Selector, Space};
use annulus_core::codec::Writer;
use annulus_core::map::policy::Stamp;
use annulus_http::Problem;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::http::admission::caller::Caller;
use crate::http::admission::gate::Gate;
use crate::security::Security;

/// Credentials are verified again after this time, because they can expire.
const VERIFIED_FOR: Duration = Duration::from_secs(1);

/// The credentials of a watch, and the names that they allow.
pub(super) struct Access {
    gate: Rc<Gate>,
    authorization: Option<Box<[u8]>>,
    requested: Filter,
    visible: Arc<Filter>,
    scope: String,
    /// The policy and the time of the last check.
    verified: Option<(Stamp, Instant)>,
}

impl Access {
    /// Fails if the caller may see nothing of one of the selectors.
    pub(super) fn new(
        requested: Filter,
        caller: &Caller,
        gate: Rc<Gate>,
        headers: &HeaderMap,
    ) -> Result<Self, Problem> {
        let visible = Arc::new(visible(&requested, caller)?);
        let authorization = headers.get(AUTHORIZATION).map(|value| value.as_bytes().into());
        Ok(Self { gate, authorization, scope: scope(&requested, &visible), requested, visible, verified: None })
    }

    pub(super) fn gate(&self) -> &Gate {
        &self.gate
    }

    pub(super) fn filter(&self) -> &Arc<Filter> {
        &self.visible
    }

    /// Returns the end of each id.
    pub(super) fn scope(&self) -> &str {
        &self.scope
    }

    /// Checks the credentials against the policy in effect. Returns whether the visible names have changed.
    pub(super) fn refresh(&mut self, security: &Security, now: Instant) -> Result<bool, Problem> {
        let policy = security.in_effect();
        let stamp = policy.record.stamp();
        if self.verified.is_some_and(|(known, at)| known == stamp && now < at + VERIFIED_FOR) {
            return Ok(false);
        }
        self.verified = Some((stamp, now));
        let value = self.authorization.as_deref().and_then(|value| HeaderValue::from_bytes(value).ok());
        let headers = HeaderMap::from_iter(value.map(|value| (AUTHORIZATION, value)));
        let identified = self.gate.identify(&policy, Route::Watch, Right::EachOperation, &headers);
        let visible = visible(&self.requested, &*identified.map_err(|rejected| rejected.problem)?)?;
        let has_changed = visible != *self.visible;
        if has_changed {
            (self.scope, self.visible) = (scope(&self.requested, &visible), Arc::new(visible));
        }
        Ok(has_changed)
    }
}

fn visible(requested: &Filter, caller: &Caller) -> Result<Filter, Problem> {
    let mut selectors = Vec::new();
    for selector @ Selector { name, is_exact } in requested.selectors() {
        let can = if name.space == Space::Keys { Can::Read } else { Can::Inspect };
        if *is_exact {
            caller.check(can, &name.bytes)?;
            selectors.push(selector.clone());
        } else {
            selectors
                .extend(caller.visible(can, &name.bytes)?.into_iter().map(|part| Selector::prefix(name.space, part)));
        }
    }
    Ok(Filter::new(selectors, requested.values))
}

fn scope(requested: &Filter, visible: &Filter) -> String {
    if requested.selectors() == visible.selectors() {
        return String::new();
    }
    let mut writer = Writer::default();
    write_filter(&mut writer, &Filter::new(visible.selectors().to_vec(), false));
    format!(".{}", URL_SAFE_NO_PAD.encode(&Sha256::digest(writer.finish())[..6]))
}

/// Splits an id from a client into the id of the positions and the scope.
pub(super) fn split_scope(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| *byte == b'.').unwrap_or(text.len()))
}

/// Returns the scope of a listing of `prefix`, of which the caller saw `visible`.
pub(crate) fn scope_of_listing(space: Space, prefix: &Bytes, visible: &[Bytes]) -> String {
    let filter =
        |all: &[Bytes]| Filter::new(all.iter().map(|one| Selector::prefix(space, one.clone())).collect(), false);
    scope(&filter(std::slice::from_ref(prefix)), &filter(visible))
}
