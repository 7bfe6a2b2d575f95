//! Builds the client for the storage of a location.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::local::LocalFileSystem;
use object_store::multipart::MultipartStore;
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};

use crate::location::Location;
use crate::transport::Transport;
use crate::url::Provider;

/// Uploads and listings in single requests, each of which can be retried.
pub(crate) trait Bucket: MultipartStore + PaginatedListStore {}

impl<T: MultipartStore + PaginatedListStore> Bucket for T {}

/// The operations that differ between buckets and folders.
pub(crate) enum Backend {
    Bucket(Arc<dyn Bucket>),
    Folder(PathBuf),
}

/// Builds a client without sending a request. A folder must exist.
pub(crate) fn connect(
    location: &Location,
    transport: Transport,
) -> object_store::Result<(Arc<dyn ObjectStore>, Backend)> {
    // `Storage` retries, because `object_store` does not retry all failures of listings and uploads.
    let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    let options = location.options.iter().map(|(name, value)| (name.to_ascii_lowercase(), value));
    match location.provider {
        Provider::Folder => {
            let store = LocalFileSystem::new_with_prefix(&location.path)?.with_fsync(true);
            Ok((Arc::new(store), Backend::Folder(PathBuf::from(&location.path))))
        }
        Provider::S3 => {
            // Frames have their own hashes, so a signature of the payload would only cost time.
            let mut builder = AmazonS3Builder::new().with_client_options(client(location)?).with_unsigned_payload(true);
            for (name, value) in options {
                builder = builder.with_config(name.parse()?, value);
            }
            let builder = builder.with_http_connector(transport);
            let store = Arc::new(builder.with_bucket_name(&location.bucket).with_retry(retry).build()?);
            Ok((store.clone(), Backend::Bucket(store)))
        }
        Provider::Google => {
            let mut builder = GoogleCloudStorageBuilder::new().with_client_options(client(location)?);
            for (name, value) in options {
                builder = builder.with_config(name.parse()?, value);
            }
            let builder = builder.with_http_connector(transport);
            let store = Arc::new(builder.with_bucket_name(&location.bucket).with_retry(retry).build()?);
            Ok((store.clone(), Backend::Bucket(store)))
        }
        Provider::Azure => {
            let mut builder = MicrosoftAzureBuilder::new().with_client_options(client(location)?);
            for (name, value) in options {
                builder = builder.with_config(name.parse()?, value);
            }
            let builder = builder.with_http_connector(transport);
            let store = Arc::new(builder.with_container_name(&location.bucket).with_retry(retry).build()?);
            Ok((store.clone(), Backend::Bucket(store)))
        }
    }
}

fn client(location: &Location) -> object_store::Result<ClientOptions> {
    // An error means that the process already has a provider.
    let _ = Arc::unwrap_or_clone(annulus_tls::provider()).install_default();
    // A request without a response leaves time for a second attempt.
    let timeout = Duration::from_millis((location.retry_limit_ms / 4 * 3).clamp(5_000, 45_000));
    let mut options = ClientOptions::new().with_allow_http(location.has_http_endpoint()).with_timeout(timeout);
    // The image has no root certificates. The client adds those of the system, if there are any.
    for certificate in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
        options = options.with_root_certificate(Certificate::from_der(certificate)?);
    }
    Ok(options)
}
