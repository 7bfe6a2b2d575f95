//! Serves a stream of lines over WebSocket (RFC 6455). Its handler gets a POST whose body has the client's messages, and returns a
//! [`Sink`](crate::Sink). Each line of that is one text message.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Sink, SinkExt, StreamExt};
use http::header::{CONNECTION, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE};
use http::{Method, Request, StatusCode, Version};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::frame::{CloseFrame, Frame};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::connection::{Connection, Upgraded};
use crate::part::Part;
use crate::patience::Patience;
use crate::request_body::RequestBody;
use crate::response::Response;

/// Largest message of a client.
const MAX_MESSAGE_BYTES: usize = 128 * 1024;
/// Time for the client to confirm the end.
const LINGER: Duration = Duration::from_secs(2);
/// Sizes of the buffers, which a connection keeps while it is idle.
const READ_BYTES: usize = 1024;
const FRAME_BYTES: usize = 16 * 1024;

/// A request to switch to WebSocket.
#[derive(Debug)]
pub struct Upgrade {
    accept_key: String,
    messages: mpsc::Sender<Bytes>,
}

impl Upgrade {
    /// If the request asks for WebSocket, converts it into the request for its handler.
    pub fn of(request: &mut Request<RequestBody>) -> Option<Self> {
        let is_upgrade = (request.version(), request.method()) == (Version::HTTP_11, &Method::GET)
            && request.headers().get(UPGRADE)?.as_bytes().eq_ignore_ascii_case(b"websocket");
        let accept_key = derive_accept_key(request.headers().get(SEC_WEBSOCKET_KEY).filter(|_| is_upgrade)?.as_bytes());
        let (messages, receiver) = mpsc::channel(1);
        // A page of any site can open a WebSocket, so it must pass the checks for a POST.
        (*request.method_mut(), *request.body_mut()) = (Method::POST, RequestBody::of_messages(receiver));
        Some(Self { accept_key, messages })
    }

    /// Converts the response of the handler. An error stays an ordinary response.
    pub fn respond(self, connection: &Connection, mut response: Response) -> Response {
        let Some((parts, patience)) = response.body_mut().take_sink() else { return response };
        let upgraded = connection.upgrade();
        tokio::spawn(async move {
            if let Ok(upgraded) = upgraded.await
                && let Err(error) = relay(upgraded, self.messages, parts, patience).await
            {
                tracing::debug!(%error, "a WebSocket ended with an error");
            }
        });
        let mut response = Response::default();
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response.headers_mut().extend([
            (CONNECTION, HeaderValue::from_static("upgrade")),
            (UPGRADE, HeaderValue::from_static("websocket")),
            (SEC_WEBSOCKET_ACCEPT, HeaderValue::try_from(self.accept_key).expect("the key is base64")),
        ]);
        response
    }
}

async fn relay(
    Upgraded { stream, write_timeout, connection }: Upgraded,
    messages: mpsc::Sender<Bytes>,
    mut parts: mpsc::Receiver<Part>,
    patience: Patience,
) -> Result<(), Error> {
    let config = WebSocketConfig::default().read_buffer_size(READ_BYTES).write_buffer_size(0);
    let config = config.max_message_size(Some(MAX_MESSAGE_BYTES)).max_frame_size(Some(MAX_MESSAGE_BYTES));
    // Reading a ping adds a pong to this buffer.
    let config = config.max_write_buffer_size(4 * FRAME_BYTES);
    let (mut writer, mut reader) = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await.split();
    let mut reading = pin!(async {
        while let Some(message) = reader.next().await.transpose()? {
            if message.is_text() || message.is_binary() {
                // If the handler has ended, its last line has the reason.
                _ = messages.send(message.into_data()).await;
            }
        }
        Ok(())
    });
    let writing = async {
        let mut is_within_line = false;
        while let Some(Part { mut bytes, .. }) = parts.recv().await {
            while !bytes.is_empty() {
                let frame = next_frame(&mut bytes, &mut is_within_line);
                send(&mut writer, Message::Frame(frame), &patience, write_timeout).await?;
            }
        }
        send(&mut writer, Message::Close(None), &patience, write_timeout).await
    };
    let read = tokio::select! {
        read = &mut reading => read,
        () = connection.aborted() => return Ok(()),
        written = writing => {
            written?;
            // Unread messages would cause a reset, which can destroy the last line.
            return timeout(LINGER, reading).await.unwrap_or(Ok(()));
        }
    };
    if let Err(Error::Capacity(_)) = read {
        let reason = format!("a message can have at most {MAX_MESSAGE_BYTES} bytes").into();
        let close = Message::Close(Some(CloseFrame { code: CloseCode::Size, reason }));
        send(&mut writer, close, &patience, write_timeout).await?;
    }
    read
}

/// Removes the next frame from a part. The frame ends its message at a line break, which it omits.
fn next_frame(part: &mut Bytes, is_within_line: &mut bool) -> Frame {
    let start = &part[..part.len().min(FRAME_BYTES)];
    let (line_end, length) = (memchr::memchr(b'\n', start), start.len());
    let data = part.split_to(line_end.map_or(length, |at| at + 1)).slice(..line_end.unwrap_or(length));
    let kind = if std::mem::replace(is_within_line, line_end.is_none()) { Data::Continue } else { Data::Text };
    Frame::message(data, OpCode::Data(kind), line_end.is_some())
}

async fn send(
    writer: &mut (impl Sink<Message, Error = Error> + Unpin),
    message: Message,
    patience: &Patience,
    limit: Duration,
) -> Result<(), Error> {
    let mut sending = pin!(writer.send(message));
    loop {
        match timeout(limit, &mut sending).await {
            Err(_) if patience.lasts(limit) => {}
            result => return result.map_err(io::Error::from)?,
        }
    }
}
