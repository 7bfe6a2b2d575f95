//! Parses the URL of a repository.

use reqwest::Url;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The schemes of this crate, and those that other tools use for the same storage.
const SCHEMES: [&str; 9] = ["s3", "gs", "az", "file", "s3a", "gcs", "azure", "http", "https"];

/// A kind of storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Provider {
    Folder,
    S3,
    Google,
    Azure,
}

/// Returns the provider, the bucket and the path.
pub(crate) fn parse_url(url: &str) -> Result<(Provider, String, String), Error> {
    let folder = |path: &str| Ok((Provider::Folder, String::new(), path.to_owned()));
    let Some((scheme, rest)) = url.split_once("://") else {
        return check_path(url).and_then(|()| folder(url));
    };
    if matches!(scheme, "http" | "https") {
        return Err(Error::Invalid(
            "the URL names a server, not a bucket; use s3://BUCKET/FOLDER, and put the server's URL into AWS_ENDPOINT_URL"
                .into(),
        ));
    }
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.contains(['@', ':']) || rest.contains(['?', '#']) {
        return Err(Error::Invalid(
            "the URL has credentials, a port or a query; put credentials and endpoints into environment variables"
                .into(),
        ));
    }
    let provider = match scheme {
        "s3" => Provider::S3,
        "gs" => Provider::Google,
        "az" => Provider::Azure,
        "file" => {
            let path = Url::parse(url).ok().and_then(|url| url.to_file_path().ok());
            return folder(&path.ok_or_else(|| invalid_url("has no absolute path"))?.to_string_lossy());
        }
        _ => return Err(invalid_url("has an unknown scheme")),
    };
    Ok((provider, bucket.to_owned(), path.trim_matches('/').to_owned()))
}

/// Rejects a path that was probably meant as something else. A backup would succeed there, on the wrong disk.
fn check_path(path: &str) -> Result<(), Error> {
    let (start, rest) = path.split_at(path.find(|it: char| !it.is_ascii_alphanumeric()).unwrap_or(path.len()));
    let is_scheme = SCHEMES.iter().any(|scheme| start.eq_ignore_ascii_case(scheme));
    let problem = if path.is_empty() {
        return Err(invalid_url("is empty"));
    } else if is_scheme && (rest.starts_with([':', ';']) || rest.starts_with("//")) {
        format!("the URL lacks `://` after `{start}`; correct it")
    } else if path == "~" || path.starts_with("~/") || path.starts_with('$') {
        format!("the URL starts with a `{}` that no shell has replaced; write it in full", &path[..1])
    } else {
        return Ok(());
    };
    Err(Error::Invalid(format!("{problem}, or start with `./` if you mean a folder with this name")))
}

/// The message omits the URL, which could contain a secret.
pub(crate) fn invalid_url(problem: &str) -> Error {
    Error::Invalid(format!(
        "the URL {problem}; use s3://BUCKET/FOLDER, gs://BUCKET/FOLDER, az://CONTAINER/FOLDER, file:///FOLDER or a path"
    ))
}
