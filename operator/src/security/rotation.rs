//! Decides the next change of the members' Secret. Pure.
//!
//! ```text
//!               AddCa                 Issue                 DropOldCas
//!  trusted  old ─────▶ old, new ─────────────▶ old, new ─────────────▶ new
//!  signer   old        old          ▲          new          ▲          new
//!                     members and clients trust it     members use the new certificate
//! ```
//!
//! The steps are the same for a CA that expires, a CA whose key is lost, and a change to or from cert-manager. None needs the old key.

use annulus_tls::Certificate;
use annulus_tls::issue::BACKDATED_S;

/// Time for a changed ConfigMap to reach the files of applications. A kubelet needs up to 90 seconds.
const DISTRIBUTION_S: i64 = 120;
/// A certificate that expires within this time is replaced without waiting: a member that is down must not stop all others.
const LAST_CHANCE_S: i64 = 100;

/// The members' Secret, compared with the current CA.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Situation {
    pub(super) lacks_ca: bool,
    pub(super) has_old_cas: bool,
    pub(super) has_old_signer: bool,
    /// Whether the certificate is due for renewal, or differs from the requested one.
    pub(super) is_outdated: bool,
    pub(super) expires_in_s: i64,
    /// Whether all running members use the content of the Secret.
    pub(super) is_confirmed: bool,
    /// Time for which the ConfigMaps have had the Secret's bundle.
    pub(super) published_for_s: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    AddCa,
    Issue,
    DropOldCas,
}

pub(super) fn next(now: Situation) -> Option<Step> {
    if now.lacks_ca {
        return Some(Step::AddCa);
    }
    if now.has_old_signer {
        let is_distributed = now.is_confirmed && now.published_for_s >= DISTRIBUTION_S;
        return (is_distributed || now.expires_in_s <= LAST_CHANCE_S).then_some(Step::Issue);
    }
    if now.is_outdated {
        return Some(Step::Issue);
    }
    (now.has_old_cas && now.is_confirmed).then_some(Step::DropOldCas)
}

/// Whether two thirds of the lifetime of a certificate from the operator have passed, or a wrong clock has dated it in the future.
pub(super) fn is_due(certificate: &Certificate, now_s: i64) -> bool {
    let issued_s = certificate.not_before_s + BACKDATED_S;
    !(certificate.not_before_s..issued_s + (certificate.not_after_s - issued_s) * 2 / 3).contains(&now_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_waits_for_members_and_clients() {
        let settled =
            Situation { expires_in_s: 9999, is_confirmed: true, published_for_s: 120, ..Situation::default() };
        let replacing = Situation { has_old_cas: true, ..settled };
        let distributing = Situation { has_old_signer: true, is_outdated: true, ..replacing };
        for (situation, step) in [
            (settled, None),
            (Situation { is_outdated: true, is_confirmed: false, ..settled }, Some(Step::Issue)),
            (Situation { lacks_ca: true, ..distributing }, Some(Step::AddCa)),
            (Situation { published_for_s: 119, ..distributing }, None),
            (Situation { is_confirmed: false, ..distributing }, None),
            (Situation { is_confirmed: false, expires_in_s: 100, ..distributing }, Some(Step::Issue)),
            (distributing, Some(Step::Issue)),
            (Situation { is_confirmed: false, ..replacing }, None),
            (replacing, Some(Step::DropOldCas)),
        ] {
            assert_eq!(next(situation), step, "{situation:?}");
        }
    }
}
