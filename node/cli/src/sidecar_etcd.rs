//! The etcd port of `annulus sidecar`.

use std::net::SocketAddr;

use annulus_command::credentials::Credentials;
use annulus_command::exit::Failure;
use annulus_etcd_client::parse_endpoint;
use annulus_etcd_client::sidecar::{Config, Sidecar};
use annulus_tls::{Connector, Options};
use annulus_types::keyspace::Name;

/// Binds the port. It connects as the sidecar's client does.
pub(crate) fn bind(
    keyspace: Name,
    listen: SocketAddr,
    endpoints: &[String],
    credentials: &Credentials,
    memory: usize,
) -> Result<Sidecar, Failure> {
    let parsed = endpoints.iter().filter(|text| !text.trim().is_empty()).map(|text| parse_endpoint(text));
    let (endpoints, is_https): (Vec<_>, Vec<_>) =
        parsed.collect::<Result<_, _>>().map_err(|reason| Failure::Usage(format!("--endpoint: {reason}")))?;
    let (options, token_file) = credentials.files();
    if token_file.as_ref().is_some_and(|path| !path.is_file()) {
        return Err(Failure::Usage("with --keyspace, --token-file must be a regular file".to_owned()));
    }
    let uses_tls = is_https.contains(&true) || options != Options::default() || token_file.is_some();
    let tls = uses_tls.then(|| Connector::for_http2(options)).transpose();
    let tls = tls.map_err(|error| Failure::Usage(error.to_string()))?;
    Sidecar::bind(Config { listen, keyspace, endpoints, tls, token_file, memory })
        .map_err(|error| Failure::system(format!("cannot listen on {listen} (--etcd-listen)"), &error))
}
