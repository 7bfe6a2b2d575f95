//! Both sides of a member's connections.
//!
//! Members authenticate each other by one DNS name in their certificates, the member name. Addresses would not work,
//! because they change, and the source of a connection has no name.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, CommonState};
use tokio_rustls::{client, server};

use crate::acceptor::Acceptor;
use crate::certificate::{Certificate, time_text, unix_time, user_without_common_name};
use crate::connector::{client_config, connect};
use crate::error::{Error, describe};
use crate::pem::{Content, Pem, provider};
use crate::reload::Reloading;

/// The DNS name that marks the certificate of a member, unless the store has another one.
pub const DEFAULT_MEMBER_NAME: &str = "member.annulus.internal";

/// The DNS name that marks the certificate of the operator.
pub fn operator_name(member_name: &str) -> String {
    format!("operator.{member_name}")
}

/// The TLS files of a member.
#[derive(Debug, Clone)]
pub struct MemberFiles {
    /// Its certificate, followed by intermediate CAs.
    pub certificate: Pem,
    /// The key of its certificate.
    pub key: Pem,
    /// CAs of members, the operator and users.
    pub ca: Pem,
    /// See [`DEFAULT_MEMBER_NAME`].
    pub member_name: String,
}

/// The holder of a verified certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The identity in the certificate.
    pub role: Role,
    /// Expiry of the certificate, in seconds since 1970. A connection can last longer.
    pub not_after_s: i64,
}

/// The identity in a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// A member of the store.
    Member,
    /// The operator of the store.
    Operator,
    /// The user in the common name, or without one in the only URI. It can be empty.
    User(String),
}

/// The certificates that a member uses now.
#[derive(Debug, Clone)]
pub struct InUse {
    /// The member's certificate, with the earliest expiry in its chain, including the trusted CA.
    pub certificate: Certificate,
    /// The trusted CAs.
    pub authorities: Vec<Certificate>,
    /// The reason why the files are not in use, or a notice that the certificate has expired.
    pub problem: Option<String>,
}

/// TLS of a member.
#[derive(Debug)]
pub struct MemberTls {
    configs: Reloading<Configs>,
    member_name: String,
}

struct Configs {
    server: Acceptor,
    client: Arc<ClientConfig>,
    certificate: Certificate,
    /// The CA of `certificate` that expires first.
    issuer: Option<Certificate>,
    authorities: Vec<Certificate>,
}

impl MemberTls {
    /// Reads the files, and checks that other members with the same CAs would accept them.
    pub fn new(MemberFiles { certificate, key, ca, member_name }: MemberFiles) -> Result<Self, Error> {
        let name = member_name.clone();
        let build = move |files: &[Content]| Configs::new(&files[0], &files[1], &files[2], &name);
        Ok(Self { configs: Reloading::new(vec![certificate, key, ca], build)?, member_name })
    }

    /// Runs the server's handshake. A client needs no certificate, but an invalid one fails. The caller limits the time.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(server::TlsStream<S>, Option<Peer>)> {
        let stream = self.configs.get().server.accept(stream).await?;
        let peer = self.peer(stream.get_ref().1)?;
        Ok((stream, peer))
    }

    /// Runs the handshake with another member. The caller limits the time.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<client::TlsStream<S>> {
        let config = Arc::clone(&self.configs.get().client);
        let stream = connect(config, &self.member_name, stream).await?;
        match self.peer(stream.get_ref().1)? {
            Some(Peer { role: Role::Member, .. }) => Ok(stream),
            _ => Err(io::Error::other(format!("the certificate does not have the name `{}`", self.member_name))),
        }
    }

    /// The certificates in use, after a check of the files.
    pub fn in_use(&self) -> InUse {
        let Configs { certificate, issuer, authorities, .. } = &*self.configs.get();
        // Members ignore the expiry of a trusted CA, but most clients do not.
        let of_issuer = issuer.as_ref().filter(|issuer| issuer.not_after_s < unix_time()).map(|issuer| {
            let (name, time) = (issuer.common_name.escape_default(), time_text(issuer.not_after_s));
            format!("its CA `{name}` expired at {time}, so clients reject it; renew the CA")
        });
        let problem =
            self.configs.error().map(|error| error.to_string()).or(of_issuer).or_else(|| expired(certificate));
        InUse { certificate: certificate.clone(), authorities: authorities.clone(), problem }
    }

    fn peer(&self, connection: &CommonState) -> io::Result<Option<Peer>> {
        let Some(der) = connection.peer_certificates().and_then(<[_]>::first) else { return Ok(None) };
        let certificate =
            Certificate::from_der(der).ok_or_else(|| io::Error::other("the certificate can't be read"))?;
        // A resumed session is not verified again.
        if let Some(reason) = expired(&certificate) {
            return Err(io::Error::other(reason));
        }
        let role = if certificate.has_name(&self.member_name) {
            Role::Member
        } else if certificate.has_name(&operator_name(&self.member_name)) {
            Role::Operator
        } else {
            Role::User(user_without_common_name(der).unwrap_or(certificate.common_name))
        };
        Ok(Some(Peer { role, not_after_s: certificate.not_after_s }))
    }
}

fn expired(Certificate { not_after_s, .. }: &Certificate) -> Option<String> {
    (*not_after_s < unix_time()).then(|| format!("the certificate expired at {}", time_text(*not_after_s)))
}

impl Configs {
    fn new(chain: &Content, key: &Content, ca: &Content, member_name: &str) -> Result<Self, Error> {
        let (identity, roots) = (chain.with_key(key)?, ca.roots()?);
        let (own, intermediates) = identity.cert.split_first().expect("a chain is not empty");
        let mut certificate = Certificate::from_der(own).expect("`with_key` has parsed it");
        // An intermediate CA that has already expired is either unused, or fails the checks below.
        let expiries = intermediates.iter().filter_map(|der| Some(Certificate::from_der(der)?.not_after_s));
        certificate.not_after_s =
            expiries.filter(|end_s| *end_s >= unix_time()).fold(certificate.not_after_s, i64::min);
        let issuer = Certificate::first_expiring_ca(&chain.bytes, &ca.bytes);
        certificate.not_after_s = issuer.iter().map(|it| it.not_after_s).fold(certificate.not_after_s, i64::min);
        let name = ServerName::try_from(member_name).ok().filter(|_| certificate.has_name(member_name));
        let name = name.ok_or_else(|| {
            chain.error(format!(
                "the certificate does not have the DNS name `{member_name}`, by which members authenticate each other; add it, or set \
                 `--tls-member-name` to a name that only the certificates of members have"
            ))
        })?;
        let servers = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let servers = servers.build().map_err(|error| ca.error(error))?;
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let clients = clients.allow_unauthenticated().build().map_err(|error| ca.error(error))?;
        let invalid = |error| chain.error(describe(&error));
        servers.verify_server_cert(own, intermediates, &name, &[], UnixTime::now()).map_err(invalid)?;
        clients.verify_client_cert(own, intermediates, UnixTime::now()).map_err(invalid)?;

        let server = Acceptor::new(&identity, &clients);
        let client = Arc::new(client_config(roots, Some(identity)));
        Ok(Self { server, client, certificate, issuer, authorities: Certificate::all_in(&ca.bytes) })
    }
}
