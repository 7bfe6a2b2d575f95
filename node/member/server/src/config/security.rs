//! Settings for TLS.

use std::path::PathBuf;

use annulus_access::{ClientTls, Clients, MemberTlsStep, Policy};
use annulus_tls::{DEFAULT_MEMBER_NAME, MemberFiles, Pem};
use serde::{Deserialize, Serialize};

/// Settings for TLS. A member has all three files or none.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    /// The member's certificate.
    pub cert: Option<PathBuf>,
    /// The key of its certificate.
    pub key: Option<PathBuf>,
    /// The trusted CAs.
    pub ca: Option<PathBuf>,
    /// The DNS name that only the certificates of members have.
    pub member_name: Option<String>,
    /// TLS on the client port, until the store has a policy.
    pub clients: Option<ClientTls>,
    /// TLS on the peer and admin ports, until the store has a policy.
    pub members: Option<MemberTlsStep>,
}

impl Tls {
    /// Returns the key and the purpose of the first file that TLS needs, and that is not set.
    pub(super) fn missing_file(&self, policy: &Policy) -> Option<(&'static str, &'static str)> {
        let files = [
            (&self.cert, "tls.cert", "TLS needs the member's certificate, which `annulus certs` creates"),
            (&self.key, "tls.key", "TLS needs the key of the member's certificate"),
            (&self.ca, "tls.ca", "TLS needs the CA that has signed the certificates of members"),
        ];
        let is_used = policy.tls.members != MemberTlsStep::Off || files.iter().any(|(file, ..)| file.is_some());
        files.into_iter().find(|(file, ..)| is_used && file.is_none()).map(|(_, key, hint)| (key, hint))
    }

    /// The settings that apply until the store has a policy.
    pub(crate) fn initial_policy(&self, clients: Clients) -> Policy {
        let (default_clients, default_members) = match (clients, self.clients) {
            (Clients::Authenticated, _) => (ClientTls::Required, MemberTlsStep::Required),
            (Clients::Open, Some(ClientTls::Required)) => (ClientTls::Required, MemberTlsStep::Accept),
            (Clients::Open, _) => (ClientTls::Optional, MemberTlsStep::Off),
        };
        let tls = annulus_access::Tls {
            clients: self.clients.unwrap_or(default_clients),
            members: self.members.unwrap_or(default_members),
        };
        Policy { clients, tls, ..Policy::default() }
    }

    pub(crate) fn files(&self) -> Option<MemberFiles> {
        Some(MemberFiles {
            certificate: Pem::File(self.cert.clone()?),
            key: Pem::File(self.key.clone()?),
            ca: Pem::File(self.ca.clone()?),
            member_name: self.member_name.clone().unwrap_or_else(|| DEFAULT_MEMBER_NAME.to_owned()),
        })
    }
}
