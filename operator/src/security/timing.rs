//! The times at which the certificates of a store change. Pure.

use annulus_tls::Certificate;
use annulus_tls::issue::BACKDATED_S;

use crate::rotation::{Delays, renewal_s};

pub(super) const DELAYS: Delays = Delays {
    // A kubelet needs up to 90 seconds to write a changed ConfigMap to the files of an application.
    distribution_s: 120,
    // A member that is down must not stop all others.
    last_chance_s: Some(100),
    retention_s: None,
};

/// Whether two thirds of the lifetime of a certificate from the operator have passed, or a wrong clock has dated it in the future.
pub(super) fn is_due(certificate: &Certificate, now_s: i64) -> bool {
    let issued_s = certificate.not_before_s + BACKDATED_S;
    !(certificate.not_before_s..renewal_s(issued_s, certificate.not_after_s)).contains(&now_s)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rotation::{Situation, Step, next};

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
            assert_eq!(next(situation, DELAYS), step, "{situation:?}");
        }
    }
}
