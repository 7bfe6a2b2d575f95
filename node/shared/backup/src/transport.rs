//! The HTTP client of a bucket. It accepts small deviations of servers, and notes the server's time.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Instant, SystemTime};

use http::header::{CONTENT_LENGTH, CONTENT_RANGE, DATE, RANGE};
use http::{HeaderValue, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};

/// Builds the clients of one bucket. Clones share the server's time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Transport {
    /// The `Date` of the last response, and the time of its arrival.
    date: Arc<Mutex<Option<(SystemTime, Instant)>>>,
}

#[derive(Debug)]
struct Service {
    client: HttpClient,
    transport: Transport,
}

impl Transport {
    /// Returns the current time on the server's clock, within a second.
    pub(crate) fn server_time(&self) -> Option<SystemTime> {
        self.date.lock().unwrap_or_else(PoisonError::into_inner).map(|(date, arrived)| date + arrived.elapsed())
    }
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Service { client, transport: self.clone() }))
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let range = request.headers().get(RANGE).cloned();
        let mut response = self.client.execute(request).await?;
        let date = response.headers().get(DATE).and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        if let Some(date) = date {
            *self.transport.date.lock().unwrap_or_else(PoisonError::into_inner) = Some((date, Instant::now()));
        }
        // `object_store` requires 206. Some servers send the right bytes with 200.
        if let Some(range) = range.filter(|_| response.status() == StatusCode::OK)
            && let Some(sent) = response.headers().get(CONTENT_RANGE).cloned().or_else(|| whole(&range, &response))
        {
            response.headers_mut().insert(CONTENT_RANGE, sent);
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        Ok(response)
    }
}

/// Returns the `Content-Range` of a whole object, if the requested range includes all of it.
fn whole(range: &HeaderValue, response: &HttpResponse) -> Option<HeaderValue> {
    let requested_last: u64 = range.to_str().ok()?.strip_prefix("bytes=0-")?.parse().ok()?;
    let bytes: u64 = response.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()?;
    let last = bytes.checked_sub(1).filter(|last| *last <= requested_last)?;
    format!("bytes 0-{last}/{bytes}").parse().ok()
}
