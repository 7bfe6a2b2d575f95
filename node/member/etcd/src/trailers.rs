//! The result of a call in HTTP: as the trailers of gRPC, or as a body of JSON.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use percent_encoding::percent_decode;
use serde_json::Value;

use crate::format::Format;
use crate::method::Method;
use crate::status::{Code, Status};

static STATUS: HeaderName = HeaderName::from_static("grpc-status");
static MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// Returns the trailers of a successful gRPC call.
pub fn success_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(&STATUS, HeaderValue::from_static("0"));
    trailers
}

impl Status {
    /// Returns the trailers of a failed gRPC call.
    pub fn to_trailers(&self) -> HeaderMap {
        let mut trailers = HeaderMap::new();
        trailers.insert(&STATUS, HeaderValue::from(self.code as u16));
        trailers.insert(&MESSAGE, self.grpc_message().try_into().expect("the text is percent-encoded"));
        trailers
    }

    /// Returns the response of a call that fails before its first message.
    pub fn to_response(&self, format: Format, method: Method) -> Response<Bytes> {
        let mut response = Response::new(Bytes::new());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
        if format == Format::Grpc {
            response.headers_mut().extend(self.to_trailers());
        } else {
            *response.body_mut() = if method.is_stream() { self.to_json_line() } else { self.to_json() };
            *response.status_mut() = StatusCode::from_u16(self.code.http().0).expect("each code has a valid status");
        }
        response
    }

    /// Returns the result of a gRPC call, if these fields have it.
    pub fn from_trailers(fields: &HeaderMap) -> Option<Result<(), Self>> {
        let number = fields.get(&STATUS)?.to_str().ok()?.parse().ok()?;
        let text = || percent_decode(fields.get(&MESSAGE).map_or(b"", HeaderValue::as_bytes)).decode_utf8_lossy();
        Some(if number == 0 { Ok(()) } else { Err(Self::new(Code::of(number), text().into_owned())) })
    }

    /// Reads the body of a failed call with one response, or of a stream.
    pub fn from_json(body: &[u8]) -> Option<Self> {
        let json: Value = serde_json::from_slice(body).ok()?;
        let (error, code) = if json["error"].is_object() { (&json["error"], "grpc_code") } else { (&json, "code") };
        Some(Self::new(Code::of(error[code].as_u64()?), error["message"].as_str()?.to_owned()))
    }

    /// Returns the error in a message of a JSON stream, if it is one.
    pub fn from_json_line(line: &[u8]) -> Option<Self> {
        line.starts_with(br#"{"error":"#).then(|| Self::from_json(line))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_read_as_it_was_written() {
        let status = Status::new(Code::OutOfRange, "100 % \"wrong\"\nä");
        assert_eq!(Status::from_trailers(&status.to_trailers()), Some(Err(status.clone())));
        assert_eq!(Status::from_trailers(&success_trailers()), Some(Ok(())));
        assert_eq!(Status::from_json(&status.to_json()), Some(status.clone()));
        assert_eq!(Status::from_json_line(&status.to_json_line()), Some(status));
    }
}
