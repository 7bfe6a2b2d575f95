//! Decides the next step in the renewal of a certificate or the rotation of its CA. Pure.
//!
//! The members of each store and the webhook use this state machine. They differ in their [`Delays`], and in the
//! objects that hold their certificates.
//!
//! ```text
//!               AddCa                 Issue                 DropOldCas
//!  trusted  old ─────▶ old, new ─────────────▶ old, new ─────────────▶ new
//!  signer   old        old          ▲          new          ▲          new
//!                        all peers trust the new CA    no server uses the old certificate
//! ```
//!
//! The steps are the same for a CA that expires, a CA whose key is lost, and a change to or from cert-manager. None
//! needs the old key.
//!
//! # Invariants
//!
//! - A new CA issues no certificate before the peers trust it, except as [`Delays::last_chance_s`] allows.
//! - No CA is removed while a certificate that it signed may still be served.
//! - A CA that still works is not replaced during a rotation.

/// The state of the CA that must sign the certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ca {
    Current,
    /// It still works, but another one should follow it.
    Outdated,
    /// It is missing, has no key, or must no longer sign.
    Unusable,
}

impl Ca {
    /// Whether the caller must create another CA before it takes the [`next`] step.
    pub(crate) fn must_be_replaced(self, is_rotating: bool) -> bool {
        match self {
            Self::Current => false,
            Self::Outdated => !is_rotating,
            Self::Unusable => true,
        }
    }
}

/// The waits between the steps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delays {
    /// Time for a published bundle to reach all peers.
    pub(crate) distribution_s: i64,
    /// A certificate that expires within this time is replaced without waiting for the peers.
    pub(crate) last_chance_s: Option<i64>,
    /// Time for which old CAs stay after a new certificate. `None` if servers confirm the certificate that they use.
    pub(crate) retention_s: Option<i64>,
}

/// The certificate and the bundle of trusted CAs, compared with the current CA.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Situation {
    pub(crate) lacks_ca: bool,
    pub(crate) has_old_cas: bool,
    pub(crate) has_old_signer: bool,
    /// Whether the certificate is due for renewal, or differs from the requested one.
    pub(crate) is_outdated: bool,
    pub(crate) expires_in_s: i64,
    pub(crate) issued_for_s: i64,
    /// Whether all servers that report their certificate and bundle use the stored ones.
    pub(crate) is_confirmed: bool,
    /// Time for which the peers have been able to read the bundle.
    pub(crate) published_for_s: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    AddCa,
    Issue,
    DropOldCas,
}

/// Returns the step that is due. `None` if the caller must wait, or if nothing is left to do.
pub(crate) fn next(now: Situation, delays: Delays) -> Option<Step> {
    if now.lacks_ca {
        return Some(Step::AddCa);
    }
    if now.has_old_signer {
        let is_distributed = now.is_confirmed && now.published_for_s >= delays.distribution_s;
        let is_last_chance = delays.last_chance_s.is_some_and(|limit_s| now.expires_in_s <= limit_s);
        return (is_distributed || is_last_chance).then_some(Step::Issue);
    }
    if now.is_outdated {
        return Some(Step::Issue);
    }
    let is_loaded = now.is_confirmed && delays.retention_s.is_none_or(|retention_s| now.issued_for_s >= retention_s);
    (now.has_old_cas && is_loaded).then_some(Step::DropOldCas)
}

/// Returns the time at which a certificate or a CA is renewed: after two thirds of its lifetime.
pub(crate) fn renewal_s(start_s: i64, end_s: i64) -> i64 {
    start_s + (end_s - start_s) * 2 / 3
}
