//! The URL of a repository, with the options and the key that are needed to open it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;
use object_store::path::Path;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::key_file::{self, MIN_KEY_BYTES};
use crate::url::{Provider, invalid_url, parse_url};

const DEFAULT_RETRY_LIMIT_MS: u64 = 60_000;
/// Variables of the Azure command line, and the options that they mean.
const ALIASES: [(&str, &str); 2] =
    [("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"), ("AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY")];
/// The first one that is set replaces `AWS_REGION`, which EKS sets to the region of the cluster.
const REGIONS: [&str; 2] = ["ANNULUS_BACKUP_REGION", "ANNULUS_BACKUP_DEFAULT_REGION"];

const AZURE_CREDENTIALS: &str = "STORAGE_ACCOUNT_KEY STORAGE_ACCESS_KEY STORAGE_MASTER_KEY STORAGE_SAS_KEY \
    STORAGE_SAS_TOKEN STORAGE_TOKEN";
const GOOGLE_CREDENTIALS: &str = "SERVICE_ACCOUNT_KEY BEARER_TOKEN";
/// The other options that use no file and no identity of the process. The lists omit the provider's prefix.
const SELF_CONTAINED: &str = "ACCESS_KEY_ID SECRET_ACCESS_KEY SESSION_TOKEN TOKEN REGION DEFAULT_REGION ENDPOINT \
    ENDPOINT_URL ENDPOINT_URL_S3 VIRTUAL_HOSTED_STYLE_REQUEST UNSIGNED_PAYLOAD CHECKSUM_ALGORITHM CONDITIONAL_PUT \
    DISABLE_TAGGING DISABLE_BULK_DELETE REQUEST_PAYER SERVER_SIDE_ENCRYPTION SSE_KMS_KEY_ID SSE_BUCKET_KEY_ENABLED \
    SSE_CUSTOMER_KEY_BASE64 BASE_URL STORAGE_ACCOUNT_NAME STORAGE_ENDPOINT ALLOW_HTTP TIMEOUT CONNECT_TIMEOUT";

/// The place of a repository. Its serialized form contains secrets, but `Debug` and `Display` show only the URL.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    pub(crate) provider: Provider,
    /// Empty for a folder.
    pub(crate) bucket: String,
    pub(crate) path: String,
    pub(crate) options: BTreeMap<String, String>,
    pub(crate) key: Option<Vec<u8>>,
    /// The key that older releases read from the same file, if it differs.
    #[serde(default)]
    pub(crate) older_key: Option<Vec<u8>>,
    pub(crate) retry_limit_ms: u64,
    #[serde(default)]
    pub(crate) skips_read_back: bool,
    /// Whether this process runs in a pod, whose identity may be unavailable for its first seconds.
    #[serde(default)]
    pub(crate) is_in_pod: bool,
}

impl Provider {
    fn variable_prefix(self) -> &'static str {
        match self {
            Self::Folder => "",
            Self::S3 => "AWS_",
            Self::Google => "GOOGLE_",
            Self::Azure => "AZURE_",
        }
    }

    fn has_option(self, variable: &str) -> bool {
        let name = variable.to_ascii_lowercase();
        // The URL alone selects the bucket.
        let is_bucket = ["_bucket", "_bucket_name", "_container_name"].iter().any(|end| name.ends_with(end));
        let is_known = match self {
            Self::Folder => false,
            Self::S3 => name.parse::<AmazonS3ConfigKey>().is_ok(),
            Self::Google => name.parse::<GoogleConfigKey>().is_ok(),
            Self::Azure => name.parse::<AzureConfigKey>().is_ok(),
        };
        is_known && !is_bucket && variable.starts_with(self.variable_prefix())
    }
}

impl Location {
    /// Parses `s3://`, `gs://`, `az://`, `file://` or a path.
    ///
    /// Keeps the variables of `environment` that are options of the URL's provider. `key` is the content of a key
    /// file. Whitespace around the key and the values is ignored.
    pub fn new(
        url: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        key: Option<&[u8]>,
    ) -> Result<Self, Error> {
        let (provider, bucket, path) = parse_url(url)?;
        let trim = |value: String| value.trim_start_matches('\u{feff}').trim().to_owned();
        let mut variables: BTreeMap<_, _> = environment.into_iter().map(|(name, value)| (name, trim(value))).collect();
        variables.retain(|_, value| !value.is_empty());
        for (alias, name) in ALIASES {
            if let Some(value) = variables.remove(alias) {
                variables.entry(name.to_owned()).or_insert(value);
            }
        }
        if let Some(region) = REGIONS.iter().find_map(|name| variables.remove(*name)) {
            variables.insert("AWS_REGION".to_owned(), region);
        }
        let is_in_pod = variables.contains_key("KUBERNETES_SERVICE_HOST");
        let options = variables.into_iter().filter(|(name, _)| provider.has_option(name)).collect();
        let (key, older_key) = key.map(key_file::read).unzip();
        let location = Self {
            provider,
            bucket,
            path,
            options,
            key,
            older_key: older_key.flatten(),
            retry_limit_ms: DEFAULT_RETRY_LIMIT_MS,
            skips_read_back: false,
            is_in_pod,
        };
        location.check()?;
        Ok(location)
    }

    /// Sets the time after which a failing request is no longer retried. The default is one minute.
    pub fn with_retry_limit(self, limit: Duration) -> Self {
        Self { retry_limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX), ..self }
    }

    /// Lets a backup reuse stored packs without reading them. It then misses damage that does not change their size.
    pub fn without_read_back(self) -> Self {
        Self { skips_read_back: true, ..self }
    }

    /// Returns the path, unless the location is a bucket.
    pub fn folder(&self) -> Option<&std::path::Path> {
        (self.provider == Provider::Folder).then(|| self.path.as_ref())
    }

    /// Returns true for a bucket with static credentials, whose options use no file and no identity of the process.
    pub fn is_self_contained(&self) -> bool {
        let prefix = self.provider.variable_prefix();
        let has = |name: &str| self.options.contains_key(&format!("{prefix}{name}"));
        let credentials = match self.provider {
            Provider::S3 if has("ACCESS_KEY_ID") => "SECRET_ACCESS_KEY",
            Provider::Folder | Provider::S3 => return false,
            Provider::Google => GOOGLE_CREDENTIALS,
            Provider::Azure => AZURE_CREDENTIALS,
        };
        let is_allowed = |name: &str| SELF_CONTAINED.split(' ').chain(credentials.split(' ')).any(|it| it == name);
        credentials.split(' ').any(has)
            && self.options.keys().all(|name| name.strip_prefix(prefix).is_some_and(is_allowed))
    }

    /// Rejects values that cannot be part of a request, because `object_store` panics on them.
    ///
    /// A deserialized location has not passed [`Self::new`], so each connection checks it again.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if let Some(key) = self.key.as_ref().filter(|key| key.len() < MIN_KEY_BYTES) {
            return Err(Error::Invalid(format!(
                "the encryption key has {} bytes, but needs at least {MIN_KEY_BYTES}; \
                 check the key file, or create the key for a new URL with `openssl rand -hex 32`",
                key.len()
            )));
        }
        if self.provider != Provider::Folder && (!is_host_name(&self.bucket) || Path::parse(&self.path).is_err()) {
            return Err(invalid_url("has an invalid bucket or folder"));
        }
        let has_account =
            ["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_USE_EMULATOR"].map(|it| self.options.contains_key(it));
        if self.provider == Provider::Azure && has_account == [false; 2] {
            return Err(Error::Invalid(
                "set AZURE_STORAGE_ACCOUNT_NAME to the storage account of the container".into(),
            ));
        }
        self.options.iter().try_for_each(|(name, value)| check_option(name, value))
    }

    /// Returns true if the user has chosen an endpoint without TLS.
    pub(crate) fn has_http_endpoint(&self) -> bool {
        self.options.iter().any(|(name, value)| is_endpoint(name) && value.starts_with("http://"))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.provider {
            Provider::Folder => return f.write_str(&self.path),
            Provider::S3 => "s3",
            Provider::Google => "gs",
            Provider::Azure => "az",
        };
        let separator = if self.path.is_empty() { "" } else { "/" };
        write!(f, "{scheme}://{}{separator}{}", self.bucket, self.path)
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn check_option(name: &str, value: &str) -> Result<(), Error> {
    let (is_valid, expected) = if name == "GOOGLE_SERVICE_ACCOUNT_KEY" {
        let account = serde_json::from_str::<serde_json::Value>(value);
        let is_valid = account.is_ok_and(|account| account["gcs_base_url"].as_str().is_none_or(is_http_url));
        (is_valid, "the JSON of a service account")
    } else if is_endpoint(name) {
        (is_http_url(value), "an http:// or https:// URL without credentials")
    } else if name.ends_with("_REGION") || name.ends_with("_ACCOUNT_NAME") {
        (is_host_name(value), "letters, digits and `-`")
    } else {
        let is_line = value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
        (is_line || name.ends_with("_CERTIFICATE"), "one line of ASCII text")
    };
    if is_valid { Ok(()) } else { Err(Error::Invalid(format!("{name} is invalid; set it to {expected}"))) }
}

fn is_endpoint(name: &str) -> bool {
    !name.ends_with("USE_FABRIC_ENDPOINT") && (name.contains("_ENDPOINT") || name.ends_with("_BASE_URL"))
}

fn is_http_url(text: &str) -> bool {
    (text.starts_with("http://") || text.starts_with("https://"))
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_~:/[]".contains(&byte))
        && !text.contains(":///")
        && text.len() <= 1024
        && Url::parse(text).is_ok()
}

fn is_host_name(text: &str) -> bool {
    (1..=255).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}
