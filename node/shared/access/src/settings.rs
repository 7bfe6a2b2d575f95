//! Settings for TLS and client authentication.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

macro_rules! setting {
    ($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $value:ident,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
        pub enum $name { $($(#[$attribute])* $value,)* }

        impl $name {
            /// All values, from the least to the most strict.
            pub const ALL: &[Self] = &[$(Self::$value,)*];
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(match self { $(Self::$value => stringify!($value),)* })
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let found = Self::ALL.iter().find(|value| value.to_string().eq_ignore_ascii_case(text));
                found.copied().ok_or_else(|| format!("it must be one of {}", [$(stringify!($value),)*].join(", ")))
            }
        }
    };
}

setting! {
    /// Whether clients need credentials.
    Clients {
        /// Every client can use all keys and locks.
        #[default]
        Open,
        /// Clients need credentials, and the rules apply.
        Authenticated,
    }
}

setting! {
    /// TLS on the client port.
    ClientTls {
        /// Only plain HTTP.
        Off,
        /// Plain HTTP and TLS.
        #[default]
        Optional,
        /// Only TLS.
        Required,
    }
}

setting! {
    /// Mutual TLS on the peer and admin ports. A store takes one step at a time.
    MemberTlsStep {
        /// Members may have no certificate.
        #[default]
        Off,
        /// All members accept TLS and plain connections.
        Accept,
        /// Members connect with TLS.
        Connect,
        /// Members reject plain connections, and admin requests need credentials. This step can't be reverted.
        Required,
    }
}

impl MemberTlsStep {
    /// The next step on the way to `target`.
    pub fn towards(self, target: Self) -> Self {
        if self == Self::Required {
            return self;
        }
        Self::ALL[(target as usize).clamp((self as usize).saturating_sub(1), self as usize + 1)]
    }
}

/// TLS on the ports of members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// On the client port.
    pub clients: ClientTls,
    /// On the peer and admin ports.
    pub members: MemberTlsStep,
}

/// The field `security` in the status of a member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct MemberSecurity {
    /// Version of the policy in effect; 0: the member uses its initial settings.
    pub policy_version: u64,
    /// The setting in effect.
    pub clients: Clients,
    /// The settings in effect.
    pub tls: Tls,
    /// Number of its links to other members that do not use TLS.
    pub plain_links: usize,
    /// Fingerprint of its certificate, if it has one.
    pub certificate: Option<String>,
    /// Expiry of its certificate, in seconds since 1970.
    pub expires_at: Option<i64>,
    /// Fingerprints of the CAs that it trusts.
    pub authorities: Vec<String>,
    /// The reason why its TLS files are not in use, or a notice that its certificate has expired.
    pub problem: Option<String>,
}
