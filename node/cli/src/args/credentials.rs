//! Options for TLS and for the client's identity.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use annulus_client::{Builder, Client};
use clap::Args;

const HEADING: &str = "TLS and credentials";

#[derive(Debug, Default, Args)]
pub(crate) struct Credentials {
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
    pub(crate) fn builder(&self, endpoints: &[String]) -> Builder {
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

/// Returns the variables to ignore because an option selects the other kind of identity. Members would use the token if
/// they received both a token and a certificate.
pub(super) fn overridden_variables(arguments: &[OsString]) -> &'static [&'static str] {
    let options = arguments
        .iter()
        .take_while(|argument| *argument != "--")
        .filter_map(|argument| super::connection_option(argument));
    match ["--token-file", "--cert"].map(|name| options.clone().any(|option| option == name)) {
        [true, false] => &["ANNULUS_CERT", "ANNULUS_CERT_KEY"],
        [false, true] => &["ANNULUS_TOKEN_FILE"],
        _ => &[],
    }
}
