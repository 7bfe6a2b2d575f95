//! Options that select a store, and the client that they build.

use std::time::Duration;

use annulus_client::{Builder, Client};
use clap::Args;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use crate::credentials::Credentials;
use crate::exit::Failure;
use crate::input;

/// Time without a response from the store after which a command prints a notice.
const NOTICE_AFTER: Duration = Duration::from_secs(1);
/// Timeout of the request that finds the reason for that notice.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// Connection options.
#[derive(Debug, Args)]
pub struct Connect {
    /// Client addresses (HOST:PORT or https://HOST:PORT) of one or more members, separated by commas
    #[arg(long, short, env = "ANNULUS_ENDPOINT", value_delimiter = ',', default_value = "127.0.0.1:7070")]
    #[arg(value_name = "HOST:PORT,…")]
    pub endpoint: Vec<String>,
    /// Request timeout, including retries
    #[arg(long, default_value = "10s", value_parser = input::duration, value_name = "DURATION")]
    pub timeout: Duration,
    #[command(flatten)]
    pub credentials: Credentials,
}

impl Connect {
    /// Builds a client, and prints a notice if the store is slow to respond.
    pub fn client(&self) -> Result<Client, Failure> {
        let client = self.silent_client()?;
        self.watch(&client);
        Ok(client)
    }

    /// Prints a notice if `client` has not reached the store after one second.
    pub fn watch(&self, client: &Client) {
        let Ok(runtime) = Handle::try_current() else { return };
        let (waiting, endpoints) = (client.clone(), self.endpoint.join(", "));
        let first = self.endpoint.first().cloned().unwrap_or_default();
        runtime.spawn(async move {
            sleep(NOTICE_AFTER).await;
            if waiting.has_found_store() {
                return;
            }
            match timeout(PROBE_TIMEOUT, waiting.nodes().ring(&first)).await {
                Ok(Err(error)) if error.is_uninitialised() => {
                    eprintln!(
                        "annulus: {first} has no store yet, and waits for `annulus init`; --timeout limits the wait"
                    );
                }
                _ => eprintln!("annulus: waiting for {endpoints} to respond; --timeout limits the wait"),
            }
        });
    }

    /// Builds a client without that notice, for commands that report their own progress.
    pub fn silent_client(&self) -> Result<Client, Failure> {
        Ok(self.builder().idempotent_writes(true).build()?)
    }

    /// Makes a child process use the same store and credentials.
    pub fn pass_to(&self, command: &mut tokio::process::Command) {
        command.env("ANNULUS_ENDPOINT", self.endpoint.join(","));
        for (name, path) in self.credentials.environment() {
            match path {
                Some(path) => command.env(name, path),
                None => command.env_remove(name),
            };
        }
    }

    /// Returns a client builder with these endpoints, credentials and timeout.
    pub fn builder(&self) -> Builder {
        self.credentials.builder(&self.endpoint).deadline(self.timeout)
    }
}
