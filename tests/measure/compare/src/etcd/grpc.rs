//! Unary gRPC calls, as in <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.

use bytes::{BufMut, Bytes};
use http::Request;
use http::header::{CONTENT_TYPE, TE};
use prost::Message;

use crate::error::Failure;
use crate::transport::{Response, Transport};

/// One byte for "compressed", and four for the length of the message.
const PREFIX_BYTES: usize = 5;

/// One connection to one member.
pub(super) struct Channel {
    transport: Transport,
    address: String,
}

impl Channel {
    pub(super) fn new(address: &str) -> Self {
        Self { transport: Transport::http2(), address: address.to_owned() }
    }

    /// Calls a method, whose name has the form `package.Service/Method`.
    pub(super) async fn call<Reply: Message + Default>(
        &self,
        method: &str,
        message: impl Message,
    ) -> Result<Reply, Failure> {
        let request = Request::post(format!("http://{}/{method}", self.address));
        let request = request.header(CONTENT_TYPE, "application/grpc").header(TE, "trailers");
        decode(self.transport.send(request, encode(&message)).await?)
    }
}

fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut body = Vec::with_capacity(PREFIX_BYTES + length);
    body.put_u8(0);
    body.put_u32(length as u32);
    message.encode(&mut body).expect("a vector grows as needed");
    body.into()
}

fn decode<Reply: Message + Default>(response: Response) -> Result<Reply, Failure> {
    // A response without a message has its status in the headers.
    let fields = response.trailers.as_ref().unwrap_or(&response.head.headers);
    let field = |name| fields.get(name).and_then(|value| value.to_str().ok()).unwrap_or("none");
    if field("grpc-status") != "0" {
        return Err(Failure(format!("gRPC status {}: {}", field("grpc-status"), field("grpc-message"))));
    }
    if response.body.len() < PREFIX_BYTES {
        return Err(Failure("the response has no message".to_owned()));
    }
    Reply::decode(response.body.slice(PREFIX_BYTES..)).map_err(Failure::from_error)
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::*;

    fn response(status: Option<&'static str>, body: Bytes) -> Response {
        let field = |status: &str| (http::HeaderName::from_static("grpc-status"), status.parse().unwrap());
        let trailers = status.map(|status| HeaderMap::from_iter([field(status)]));
        Response { head: http::Response::new(()).into_parts().0, body, trailers }
    }

    #[test]
    fn a_message_follows_its_length() {
        let body = encode(&"ab".to_owned());
        assert_eq!(*body, [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
        assert_eq!(decode::<String>(response(Some("0"), body)).unwrap(), "ab");
    }

    #[test]
    fn a_call_fails_without_status_zero_and_a_message() {
        let failure = |status, body| decode::<()>(response(status, body)).unwrap_err().0;
        assert_eq!(failure(Some("14"), encode(&())), "gRPC status 14: none");
        assert_eq!(failure(None, encode(&())), "gRPC status none: none");
        assert_eq!(failure(Some("0"), Bytes::new()), "the response has no message");
    }
}
