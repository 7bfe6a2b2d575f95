//! Converts failures of the storage into errors with a remedy.
//!
//! The text of an `object_store` error can contain secrets: signatures in URLs, and tokens in responses. So an error
//! keeps only the status, the provider's code and message, or the innermost cause.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::error::Error;

/// `object_store` reports the status of a response only in the text of an error.
const BEFORE_STATUS: &str = "non-2xx status code: ";
/// S3 responds to a deletion with 200, and lists the objects that it has kept.
const KEPT_OBJECT: &str = "DeleteObjects request failed for key";
/// Paths at which the providers return the credentials of a machine.
const METADATA_PATHS: [&str; 4] =
    ["/latest/api/token", "/latest/meta-data/iam/", "/computeMetadata/", "/metadata/identity/"];
const FULL_CODES: [&str; 4] = ["StorageFull", "QuotaExceeded", "InsufficientStorage", "CapExceeded"];
const CREDENTIAL_CODES: [&str; 3] = ["ExpiredToken", "InvalidToken", "TokenRefreshRequired"];
const OFFLINE_CODES: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];
const TEMPORARY_CODES: [&str; 5] =
    ["RequestTimeout", "ConditionalRequestConflict", "OperationAborted", "InternalError", "SlowDown"];

const REGION: &str = "set AWS_REGION to the region of the bucket";
const RANGES: &str =
    "the server does not support requests for a range of bytes; upgrade it, or check the proxy before it";
const PROTECTED: &str = "the bucket protects this object; keep backups for longer than its retention period";
/// The remedies for reasons that contain these words, in lower case.
const REMEDIES: [(&str, &str); 16] = [
    (
        "causedasendentity",
        "the server's certificate is self-signed and marked as a CA; create it with \
         `-addext basicConstraints=critical,CA:FALSE`, or sign it with a separate CA",
    ),
    ("certificate not valid for name", "add the host of the endpoint to the server's certificate"),
    ("certificate expired", "renew the server's certificate"),
    ("invalid peer certificate", "for a private CA, set SSL_CERT_FILE to its certificate, or `caBundle` on Kubernetes"),
    ("corrupt message", "the server does not use TLS; start the endpoint with http://"),
    ("non-partial response", RANGES),
    ("content-range", RANGES),
    ("content_range", RANGES),
    ("content-md5", "the bucket requires checksums; set AWS_CHECKSUM_ALGORITHM=SHA256"),
    ("x-amz-content-sha256", "the server requires signed content; set AWS_UNSIGNED_PAYLOAD=false"),
    ("authorizationheadermalformed", REGION),
    ("redirect", REGION),
    ("object lock", PROTECTED),
    ("worm protected", PROTECTED),
    ("retention", PROTECTED),
    ("immutable", PROTECTED),
];

/// Classifies a failed request to a bucket.
pub(crate) fn of_bucket(object: String, error: &object_store::Error) -> Error {
    let text = error.to_string();
    let (status, code, reason) = match text.split_once(BEFORE_STATUS) {
        Some((_, response)) => read_response(response),
        None => {
            let code = text.rsplit_once("(code: ").filter(|_| text.contains(KEPT_OBJECT));
            (0, code.map_or("", |(_, code)| code.trim_end_matches(')')), innermost(error).to_string())
        }
    };
    // The names of objects, buckets and roles can contain any word.
    let words = reason.split_once(KEPT_OBJECT).and_then(|(_, rest)| rest.split_once(": ")).map_or(&*reason, |it| it.1);
    let words = words.split(' ').filter(|word| !word.contains(['/', '@']) && !word.contains("arn:"));
    let words = Vec::from_iter(words).join(" ").to_ascii_lowercase();
    if METADATA_PATHS.iter().any(|path| text.contains(path)) {
        Error::NoIdentity { object, reason }
    } else if code == "RequestTimeTooSkewed" {
        Error::ClockSkew { object, reason }
    } else if OFFLINE_CODES.contains(&code) {
        Error::Offline { object, reason }
    } else if status == 507 || FULL_CODES.iter().any(|full| code.contains(full)) {
        Error::Full { object, reason }
    } else if matches!(status, 408 | 429 | 500 | 502..) || TEMPORARY_CODES.contains(&code) {
        Error::Unavailable { object, reason }
    } else if status == 400 && ["HTTPS server", "HTTPS port"].iter().any(|words| text.contains(words)) {
        Error::Setting { object, reason, remedy: "the server uses TLS; start the endpoint with https://".to_owned() }
    } else if let Some((_, remedy)) = REMEDIES.iter().find(|(word, _)| words.contains(word)) {
        Error::Setting { object, reason, remedy: (*remedy).to_owned() }
    } else if matches!(status, 401 | 403) || CREDENTIAL_CODES.contains(&code) || code == "AccessDenied" {
        Error::Denied { object, reason }
    } else if status == 416 {
        truncated(object)
    } else if status == 0 && code.is_empty() && is_interruption(error, &text) {
        Error::Unavailable { object, reason }
    } else {
        Error::Storage { object, reason }
    }
}

/// Returns the status, the provider's code, and both with the provider's message.
fn read_response(response: &str) -> (u16, &str, String) {
    let status = response.get(..3).and_then(|digits| digits.parse().ok()).unwrap_or(0);
    let code = element(response, "Code").unwrap_or_default();
    let reason = match element(response, "Message").and_then(|message| message.lines().next()) {
        Some(message) => format!("{status} {code} ({})", message.trim_end_matches('.')),
        None => format!("{status} {code}").trim_end().to_owned(),
    };
    (status, code, reason)
}

/// Returns false if the request can't be sent, or if its response is complete and invalid.
fn is_interruption(error: &object_store::Error, text: &str) -> bool {
    let is_invalid = ["Header missing", "invalid list response", ": Requested "].iter().any(|it| text.contains(it));
    matches!(error, object_store::Error::Generic { .. })
        && !is_invalid
        && !innermost(error).to_string().contains("scheme")
}

/// Classifies a failed access to a folder.
pub(crate) fn of_folder(object: String, error: &(dyn std::error::Error + 'static)) -> Error {
    let cause = innermost(error);
    let reason = cause.to_string();
    match cause.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => Error::Full { object, reason },
        Some(io::ErrorKind::PermissionDenied) => Error::Setting { remedy: owner_remedy(&object), object, reason },
        None if reason.contains("range starting at") => truncated(object),
        _ => Error::Storage { object, reason },
    }
}

/// Compares the user of this process with the owner of the path. Shared volumes often ignore the `fsGroup` of a pod.
fn owner_remedy(path: &str) -> String {
    let (user, group) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let owner = Path::new(path).ancestors().find_map(|path| {
        let it = path.metadata().ok()?;
        Some(format!(", and {} belongs to {}:{} with mode {:o}", path.display(), it.uid(), it.gid(), it.mode() & 0o777))
    });
    format!(
        "this process runs as {user}:{group}{}; change the owner, or set `securityContext` of the location on Kubernetes",
        owner.unwrap_or_default()
    )
}

fn truncated(object: String) -> Error {
    Error::Damaged { object, reason: "it is truncated".into() }
}

fn innermost<'a>(mut error: &'a (dyn std::error::Error + 'static)) -> &'a (dyn std::error::Error + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}

/// Returns the text of an XML element.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
