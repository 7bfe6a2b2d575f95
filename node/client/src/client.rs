//! [`Client`] and its [`Builder`]. The module of each feature adds its methods to the client.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::call::{Call, CallError, Complete};
use crate::directory::{Directory, Target};
use crate::error::{Error, Result, invalid};
use crate::options::with_timeout;
use crate::response_memory::ResponseMemory;
use crate::ring::Ring;
#[cfg(feature = "tls")]
use crate::tls::{self, Source};
use crate::transport::{MAX_RESPONSE_BYTES, Message, Reply, Transport};
use crate::verdict::Safety;

/// A client of one store. Clones share connections and the cached ring.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    transport: Transport,
    directory: Directory,
    deadline: Duration,
    max_attempts: u32,
    has_idempotent_writes: bool,
}

/// Configures and creates a [`Client`].
#[derive(Debug, Clone)]
pub struct Builder {
    endpoints: Vec<String>,
    deadline: Duration,
    max_attempts: u32,
    has_idempotent_writes: bool,
    follows_replaced_store: bool,
    #[cfg(feature = "tls")]
    tls: tls::Settings,
}

impl Builder {
    /// Sets the default timeout of a call, including retries. The default is 10 s.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sets the maximum number of attempts per call. The default is 64. A value of 1 disables retries.
    pub fn max_attempts(mut self, max_attempts: u32) -> Self {
        self.max_attempts = max_attempts.max(1);
        self
    }

    /// Gives each put and delete a random idempotency key, unless it has one. It is then retried after a lost response or a
    /// frozen member, instead of failing with [`Error::OutcomeUnknown`]. This is off by default, because the store writes one more
    /// record for each key.
    pub fn idempotent_writes(mut self, is_on: bool) -> Self {
        self.has_idempotent_writes = is_on;
        self
    }

    /// Continues with a new store that has replaced the first one at the endpoints. By default, calls then fail with
    /// [`Error::TwoClusters`].
    ///
    /// Watches get the reset `other-store`. Locks of the old store are lost, and their fences are rejected. Versions of the old store
    /// can match other values in the new one.
    ///
    /// Without this option, the client still follows a promoted standby that has taken over at the endpoints.
    pub fn follow_replaced_store(mut self, is_on: bool) -> Self {
        self.follows_replaced_store = is_on;
        self
    }

    /// Creates the client. It does not connect until the first call.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidOption`] when there is no endpoint, one is not `host:port`, an `http://` endpoint is combined with TLS, or a file
    /// can't be used.
    pub fn build(self) -> Result<Client> {
        let transport = self.transport()?;
        let seeds = self.endpoints.iter().map(|text| transport.address(text)).collect::<Result<Vec<_>>>()?;
        if seeds.is_empty() {
            return Err(invalid("endpoints", "", "specify at least one node, such as 127.0.0.1:7070"));
        }
        let directory = Directory::new(transport.clone(), seeds, self.follows_replaced_store);
        let Self { deadline, max_attempts, has_idempotent_writes, .. } = self;
        let shared = Shared { transport, directory, deadline, max_attempts, has_idempotent_writes };
        Ok(Client { shared: Arc::new(shared) })
    }

    fn transport(&self) -> Result<Transport> {
        #[cfg(feature = "tls")]
        if !self.tls.is_empty() || self.endpoints.iter().any(|endpoint| endpoint.starts_with("https://")) {
            return Ok(Transport::Tls(Arc::new(tls::Https::new(self.tls.clone())?)));
        }
        Ok(Transport::plain())
    }
}

/// Each of these options makes all connections use TLS, and an `http://` endpoint an error. Files are read again when they change. If a
/// changed file can't be used, its previous content stays in use.
#[cfg(feature = "tls")]
impl Builder {
    /// Trusts the CAs in this PEM file instead of the system's root certificates.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.files.ca = Some(annulus_tls::Pem::File(path.into()));
        self
    }

    /// Authenticates with the certificate and the key in these PEM files.
    pub fn client_certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.tls.files.identity =
            Some((annulus_tls::Pem::File(certificate.into()), annulus_tls::Pem::File(key.into())));
        self
    }

    /// Authenticates with this token.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.tls.token = Some(Source::Text(token.into()));
        self
    }

    /// Authenticates with the token in this file, such as a projected token of a ServiceAccount.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.token = Some(Source::File(path.into()));
        self
    }

    /// Uses this connector instead of [`ca_file`](Self::ca_file) and [`client_certificate`](Self::client_certificate): for certificates in
    /// memory, or a fixed server name.
    pub fn tls(mut self, connector: annulus_tls::Connector) -> Self {
        self.tls.connector = Some(connector);
        self
    }
}

impl Client {
    /// Returns a builder for a client of the store at these endpoints (`host:port`, with the client port).
    ///
    /// One endpoint is enough. The others are tried if the first does not respond. If any endpoint starts with
    /// `https://`, all connections use TLS.
    pub fn builder<I, S>(endpoints: I) -> Builder
    where
        I: IntoIterator<Item = S>,
        S: Into<String>,
    {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        Builder {
            endpoints,
            deadline: Duration::from_secs(10),
            max_attempts: 64,
            has_idempotent_writes: false,
            follows_replaced_store: false,
            #[cfg(feature = "tls")]
            tls: tls::Settings::default(),
        }
    }

    /// Returns the cached ring. Fetches it first if none is cached or a response has reported a newer epoch.
    pub async fn ring(&self) -> Result<Arc<Ring>> {
        let deadline = Instant::now() + self.shared.deadline;
        let table = self.shared.directory.table(deadline).await?;
        Ok(Arc::clone(&table.ring))
    }

    /// Fetches the current ring from the store.
    pub async fn fresh_ring(&self) -> Result<Arc<Ring>> {
        let deadline = Instant::now() + self.shared.deadline;
        let table = self.shared.directory.table(deadline).await?;
        let fresh = self.shared.directory.refresh(&table, deadline).await?;
        let reason = || "no member returned the ring in time".to_owned();
        let fresh = fresh.ok_or_else(|| Error::Unavailable { reason: reason(), overloaded: false, attempts: 1 })?;
        Ok(Arc::clone(&fresh.ring))
    }

    /// Whether an endpoint has responded so far.
    pub fn has_found_store(&self) -> bool {
        self.shared.directory.current().is_some()
    }

    /// Whether its connections use TLS.
    pub fn uses_tls(&self) -> bool {
        self.shared.transport.uses_tls()
    }

    pub(crate) fn has_credentials(&self) -> bool {
        self.shared.transport.has_credentials()
    }

    /// Returns the default timeout of a call.
    pub(crate) fn deadline(&self) -> Duration {
        self.shared.deadline
    }

    pub(crate) fn max_attempts(&self) -> u32 {
        self.shared.max_attempts
    }

    pub(crate) fn has_idempotent_writes(&self) -> bool {
        self.shared.has_idempotent_writes
    }

    pub(crate) async fn run(
        &self,
        target: Target<'_>,
        message: Message,
        safety: Safety,
        deadline: Option<Duration>,
    ) -> Result<Reply> {
        let time = deadline.unwrap_or(self.shared.deadline);
        let (max_attempts, response_memory) = (self.shared.max_attempts, ResponseMemory::uncounted(MAX_RESPONSE_BYTES));
        let complete = |message: &mut Message, left| message.path = with_timeout(&message.path, left);
        let complete: Option<&Complete<'_>> = Some(&complete);
        self.call(Call {
            target,
            message,
            complete,
            safety,
            earlier_store: None,
            time,
            attempt_timeout: None,
            max_attempts,
            response_memory,
        })
        .await
    }

    pub(crate) async fn call(&self, call: Call<'_>) -> Result<Reply> {
        self.call_with_cause(call).await.map_err(|call_error| call_error.error)
    }

    /// As [`Client::call`], with the cause of an unknown outcome.
    pub(crate) async fn call_with_cause(&self, call: Call<'_>) -> std::result::Result<Reply, CallError> {
        call.run(&self.shared.transport, &self.shared.directory).await
    }

    /// As [`Client::call_with_cause`], but can also return the last rejection of a member (see [`Call::relay`]).
    pub(crate) async fn relay(&self, call: Call<'_>) -> std::result::Result<Reply, CallError> {
        call.relay(&self.shared.transport, &self.shared.directory).await
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.shared.transport
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.shared.directory
    }
}
