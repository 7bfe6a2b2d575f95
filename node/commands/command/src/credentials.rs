//! Options for TLS and for the client's identity.

use std::path::{Path, PathBuf};

use annulus_client::{Builder, Client};
use annulus_tls::{Options, Pem};
use clap::Args;

const HEADING: &str = "TLS and credentials";

/// Files with the CAs to trust, and with the identity of the client.
#[derive(Debug, Default, Args)]
pub struct Credentials {
    /// Trust the CAs in this PEM file [default with https://: the system's root certificates]
    #[arg(long, env = "ANNULUS_CA", value_name = "FILE", help_heading = HEADING)]
    ca: Option<PathBuf>,
    /// Authenticate with the token in this file, which is reloaded when it changes
    #[arg(long, env = "ANNULUS_TOKEN_FILE", value_name = "FILE", help_heading = HEADING)]
    token_file: Option<PathBuf>,
    /// Authenticate with the certificate in this PEM file
    #[arg(long, env = "ANNULUS_CERT", value_name = "FILE", requires = "cert_key", help_heading = HEADING)]
    cert: Option<PathBuf>,
    /// Private key for --cert
    #[arg(long, env = "ANNULUS_CERT_KEY", value_name = "FILE", requires = "cert", help_heading = HEADING)]
    cert_key: Option<PathBuf>,
}

impl Credentials {
    /// Returns a client builder with these credentials. Setting any of them enables TLS.
    pub fn builder(&self, endpoints: &[String]) -> Builder {
        let endpoints = endpoints.iter().map(|endpoint| endpoint.trim()).filter(|endpoint| !endpoint.is_empty());
        let mut builder = Client::builder(endpoints);
        if let Some(ca) = &self.ca {
            builder = builder.ca_file(ca);
        }
        if let Some(token_file) = &self.token_file {
            builder = builder.token_file(token_file);
        }
        if let (Some(certificate), Some(key)) = (&self.cert, &self.cert_key) {
            builder = builder.client_certificate(certificate, key);
        }
        builder
    }

    /// Returns the files for TLS, and the file with the token.
    pub fn files(&self) -> (Options, Option<PathBuf>) {
        let file = |path: &Option<PathBuf>| path.clone().map(Pem::File);
        let identity = file(&self.cert).zip(file(&self.cert_key));
        (Options { ca: file(&self.ca), identity, server_name: None }, self.token_file.clone())
    }

    /// Returns the environment variables for a child process. `None` means that the variable must be removed. Paths are
    /// absolute, because the child may change its working directory.
    pub(crate) fn environment(&self) -> impl Iterator<Item = (&'static str, Option<PathBuf>)> {
        let variables = [
            ("ANNULUS_CA", &self.ca),
            ("ANNULUS_TOKEN_FILE", &self.token_file),
            ("ANNULUS_CERT", &self.cert),
            ("ANNULUS_CERT_KEY", &self.cert_key),
        ];
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        variables.into_iter().map(move |(name, path)| (name, path.as_deref().map(absolute)))
    }
}
