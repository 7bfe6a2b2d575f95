//! Reasons why a security setting or an access rule is not in effect.

/// A reason, from the most to the least urgent. The names of the variants appear in the status, so they must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A member runs a release without TLS.
    ImageTooOld,
    /// The pod of a member was created without the certificate.
    RestartNeeded,
    /// An object that the operator did not create has a name that it needs.
    NameTaken,
    /// The API server rejected a request.
    RequestRejected,
    /// A request to the API server failed.
    RequestFailed,
    /// A certificate can't be created or used.
    CertificateInvalid,
    /// cert-manager has not issued a certificate yet.
    CertificatePending,
    /// The store rejected the policy.
    PolicyRejected,
    /// The StorageAccess resources are not known.
    RulesUnknown,
    /// The API server's public keys are not known.
    KeysUnknown,
    /// The Secret of a token does not exist.
    SecretMissing,
    /// A token can't be used.
    TokenInvalid,
    /// A listed namespace was created again.
    NamespaceReplaced,
    /// A value of the spec has no effect.
    InvalidSpec,
    /// The StorageCluster is paused.
    Paused,
    /// The members are stopped on purpose.
    Hibernated,
    /// The store does not exist yet.
    NotMade,
    /// No member returns or accepts the policy.
    StoreUnreachable,
    /// The store is not ready for the next change.
    StepWaits,
    /// Members have not confirmed the latest policy.
    MembersBehind,
}

/// A reason with its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Blocker {
    pub(super) reason: Reason,
    /// The cause and the remedy. It never contains a token or a key.
    pub(super) message: String,
}

impl Reason {
    /// The name in the status.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Returns whether the reason usually disappears without a user action.
    pub(super) fn is_temporary(self) -> bool {
        self >= Self::NotMade || matches!(self, Self::RequestFailed | Self::CertificatePending)
    }

    pub(super) fn because(self, message: impl Into<String>) -> Blocker {
        Blocker { reason: self, message: message.into() }
    }
}

/// Joins the names for a message, and shortens a long list.
pub(super) fn listed(names: &[String]) -> String {
    const MAX_NAMES: usize = 8;
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
