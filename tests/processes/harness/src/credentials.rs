//! The files that a client of a store with TLS needs.

use std::path::PathBuf;

use annulus_client::{Builder, Client};

/// Without a CA, clients use plain HTTP. Both files are read again when they change.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Credentials {
    /// Uses TLS, and trusts the CAs in this file
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Authenticates with the token in this file
    #[arg(long, value_name = "FILE", requires = "ca")]
    pub token_file: Option<PathBuf>,
}

impl Credentials {
    /// Returns a client builder that uses these files.
    pub fn builder(&self, addresses: &[String]) -> Builder {
        let builder = self.ca.iter().fold(Client::builder(addresses), Builder::ca_file);
        self.token_file.iter().fold(builder, Builder::token_file)
    }

    /// Returns the environment variables for the command line and for sidecars.
    pub fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        let variables = [("ANNULUS_CA", &self.ca), ("ANNULUS_TOKEN_FILE", &self.token_file)];
        variables.into_iter().filter_map(|(name, path)| Some((name, path.clone()?))).collect()
    }
}
