//! Converts failures of the storage into errors with a remedy.
//!
//! The text of an `object_store` error can contain secrets: signatures in URLs, and tokens in responses. So an error
//! keeps only the status, the provider's code and message, or the innermost cause.

use std::io;

use crate::error::Error;

/// `object_store` reports the status of a response only in the text of an error.
const BEFORE_STATUS: &str = "non-2xx status code: ";
/// Paths at which the providers return the credentials of a machine.
const METADATA_PATHS: [&str; 3] = ["/latest/api/token", "/computeMetadata/", "/metadata/identity/"];
const FULL_CODES: [&str; 4] = ["StorageFull", "QuotaExceeded", "InsufficientStorage", "CapExceeded"];
const CREDENTIAL_CODES: [&str; 3] = ["ExpiredToken", "InvalidToken", "TokenRefreshRequired"];

/// Classifies a failed request to a bucket.
pub(crate) fn of_bucket(object: String, error: &object_store::Error) -> Error {
    let text = error.to_string();
    let Some((_, response)) = text.split_once(BEFORE_STATUS) else {
        let reason = innermost(error).to_string();
        let is_permanent = !matches!(error, object_store::Error::Generic { .. })
            || ["certificate", "redirect", "scheme"].iter().any(|word| reason.contains(word));
        return if METADATA_PATHS.iter().any(|path| text.contains(path)) {
            Error::Denied { object, reason: "no credentials are set, and the machine has no identity".into() }
        } else if is_permanent {
            Error::Storage { object, reason }
        } else {
            Error::Unavailable { object, reason }
        };
    };
    let status: u16 = response.get(..3).and_then(|digits| digits.parse().ok()).unwrap_or(0);
    let code = element(response, "Code").unwrap_or_default();
    let reason = match element(response, "Message").and_then(|message| message.lines().next()) {
        Some(message) => format!("{status} {code} ({})", message.trim_end_matches('.')),
        None => format!("{status} {code}").trim_end().to_owned(),
    };
    if code == "RequestTimeTooSkewed" {
        Error::ClockSkew { object, reason }
    } else if status == 507 || FULL_CODES.iter().any(|full| code.contains(full)) {
        Error::Full { object, reason }
    } else if matches!(status, 401 | 403) || CREDENTIAL_CODES.contains(&code) {
        Error::Denied { object, reason }
    } else if status == 416 {
        truncated(object)
    } else if matches!(status, 408 | 429 | 500 | 502..) || code == "RequestTimeout" {
        Error::Unavailable { object, reason }
    } else {
        Error::Storage { object, reason }
    }
}

/// Classifies a failed access to a folder.
pub(crate) fn of_folder(object: String, error: &(dyn std::error::Error + 'static)) -> Error {
    let cause = innermost(error);
    let reason = cause.to_string();
    match cause.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => Error::Full { object, reason },
        Some(io::ErrorKind::PermissionDenied) => Error::Denied { object, reason },
        None if reason.contains("range starting at") => truncated(object),
        _ => Error::Storage { object, reason },
    }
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
