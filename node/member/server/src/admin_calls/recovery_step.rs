//! Sends a step of a recovery to another member.

use std::time::Duration;

use annulus_api::problem::Problem;
use annulus_api::route::Route;
use annulus_core::recovery::{Request, Survey};
use annulus_tls::MemberTls;
use http::{Method, StatusCode};

use super::call::Call;

/// A step syncs a few files.
const TIMEOUT: Duration = Duration::from_secs(15);
/// More than the largest map with a copy of every group.
const MAX_SURVEY_BYTES: usize = 8 * 1024 * 1024;

pub(crate) async fn send(tls: Option<&MemberTls>, admin_address: &str, request: &Request) -> Result<Survey, String> {
    let (path, body) = (Route::AdminRecoveryStep.path(), request.encode());
    let call = Call { method: Method::POST, path, body, timeout: TIMEOUT, max_response_bytes: MAX_SURVEY_BYTES };
    match call.send(tls, admin_address).await? {
        (StatusCode::OK, body) => Survey::decode(body).map_err(|error| error.to_string()),
        (StatusCode::NOT_FOUND, _) => {
            Err("its release does not support a recovery; start it with a newer one".to_owned())
        }
        (status, body) => {
            let problem: Problem = serde_json::from_slice(&body).unwrap_or_default();
            Err(if problem.detail.is_empty() {
                format!("it responds with {status}")
            } else {
                problem.detail.into_owned()
            })
        }
    }
}
