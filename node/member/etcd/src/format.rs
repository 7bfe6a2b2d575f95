//! Encodes and decodes messages in both formats. A gRPC frame is a byte for compression, a length of four bytes, and the message.

use std::any::TypeId;

use annulus_types::keyspace::RequestLimits;
use bytes::Bytes;
use http::HeaderName;
use prost::encoding::{WireType, encode_key, encode_varint};

use crate::json::{Json, write_name};
use crate::limits;
use crate::messages::TxnRequest;
use crate::status::{Code, Status};

/// Bytes of a gRPC frame before its message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The encoding of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Grpc,
    Json,
}

/// A request or a response.
pub trait Message {
    /// Returns the size as protobuf.
    fn encoded_len(&self) -> usize;

    /// Appends the message, without a frame.
    fn write(&self, format: Format, out: &mut Vec<u8>);

    /// Decodes a request without a frame, and checks its size.
    fn read_within(format: Format, bytes: Bytes, limits: RequestLimits) -> Result<Self, Status>
    where
        Self: Sized;

    /// Decodes a request within the default limits.
    fn read(format: Format, bytes: Bytes) -> Result<Self, Status>
    where
        Self: Sized,
    {
        Self::read_within(format, bytes, RequestLimits::DEFAULT)
    }
}

impl<M: prost::Message + Json + 'static> Message for M {
    fn encoded_len(&self) -> usize {
        prost::Message::encoded_len(self)
    }

    fn write(&self, format: Format, out: &mut Vec<u8>) {
        match format {
            Format::Grpc => self.encode_raw(out),
            Format::Json => self.write_json(&[], out),
        }
    }

    fn read_within(format: Format, bytes: Bytes, limits: RequestLimits) -> Result<Self, Status> {
        if format == Format::Json {
            limits::check_json(&bytes, limits)?;
            let message = Self::read_json(&parse_json(&bytes)?, &[]).map_err(Status::invalid)?;
            return limits::check_size(Message::encoded_len(&message), limits).map(|()| message);
        }
        limits::check_size(bytes.len(), limits)?;
        // No other request has a list of messages.
        if TypeId::of::<M>() == TypeId::of::<TxnRequest>() {
            limits::check_encoded_txn(&bytes, limits)?;
        }
        Self::decode(bytes).map_err(Status::invalid)
    }
}

fn parse_json(text: &[u8]) -> Result<serde_json::Value, Status> {
    let text = if matches!(text.trim_ascii(), b"" | b"null") { b"{}" } else { text };
    serde_json::from_slice(text).map_err(|error| Status::invalid(format!("the request is not valid JSON: {error}")))
}

impl Format {
    /// Returns the media type.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Grpc => "application/grpc",
            Self::Json => "application/json",
        }
    }

    /// Returns the header with which a call requires a leader.
    pub fn leader_header(self) -> HeaderName {
        static NAMES: [HeaderName; 2] =
            [HeaderName::from_static("hasleader"), HeaderName::from_static("grpc-metadata-hasleader")];
        NAMES[self as usize].clone()
    }

    /// Encodes a request, or the only response of a call.
    pub fn single(self, message: &dyn Message) -> Bytes {
        if self == Self::Grpc {
            return self.streamed(message);
        }
        let mut out = Vec::with_capacity(self.capacity(message.encoded_len()));
        message.write(self, &mut out);
        out.into()
    }

    /// Encodes a response of a stream.
    pub fn streamed(self, message: &dyn Message) -> Bytes {
        let length = message.encoded_len();
        let mut out = Vec::with_capacity(self.capacity(length));
        self.start_streamed(&mut out, length).expect("the memory budgets are smaller than a frame");
        message.write(self, &mut out);
        self.end_streamed(&mut out);
        out.into()
    }

    /// Starts a response of a stream. `length` is its size as protobuf, which only gRPC needs.
    pub fn start_streamed(self, out: &mut Vec<u8>, length: usize) -> Result<(), Status> {
        match (self, i32::try_from(length)) {
            (Self::Json, _) => out.extend_from_slice(br#"{"result":"#),
            (Self::Grpc, Ok(length)) => out.extend([0].into_iter().chain(length.to_be_bytes())),
            (Self::Grpc, Err(_)) => {
                let text = format!("the response has {length} bytes, and gRPC allows 2 GiB; read fewer keys at once");
                return Err(Status::new(Code::ResourceExhausted, text));
            }
        }
        Ok(())
    }

    /// Ends a response of a stream.
    pub fn end_streamed(self, out: &mut Vec<u8>) {
        if self == Self::Json {
            out.extend_from_slice(b"}\n");
        }
    }

    /// Estimates the size of a response from its size as protobuf.
    pub(crate) fn capacity(self, length: usize) -> usize {
        if self == Self::Grpc { PREFIX_BYTES + length } else { 256 + length / 2 * 3 }
    }
}

/// A field whose messages are written one at a time, after all other fields.
#[derive(Debug, Clone, Copy)]
pub struct List {
    tag: u32,
    name: &'static str,
    is_repeated: bool,
}

impl List {
    /// The events of a watch.
    pub const EVENTS: Self = Self::repeated(11, "events");

    pub(crate) const fn repeated(tag: u32, name: &'static str) -> Self {
        Self { tag, name, is_repeated: true }
    }

    pub(crate) const fn of_one(tag: u32, name: &'static str) -> Self {
        Self { tag, name, is_repeated: false }
    }

    /// Returns the bytes that an item adds as protobuf.
    pub fn size(self, item: &dyn Message) -> usize {
        size_of_field(item.encoded_len())
    }

    /// Writes the other fields. At least one item must follow.
    pub fn open(self, format: Format, out: &mut Vec<u8>, others: &dyn Message) {
        others.write(format, out);
        if format == Format::Json {
            out.pop();
            write_name(self.name, out);
            out.extend(self.is_repeated.then_some(b'['));
        }
    }

    /// Writes an item.
    pub fn item(self, format: Format, out: &mut Vec<u8>, item: &dyn Message, is_first: bool) {
        self.start_item(format, out, item.encoded_len(), is_first);
        item.write(format, out);
    }

    pub(crate) fn start_item(self, format: Format, out: &mut Vec<u8>, length: usize, is_first: bool) {
        if format == Format::Grpc {
            encode_key(self.tag, WireType::LengthDelimited, out);
            encode_varint(length as u64, out);
        } else if !is_first {
            out.push(b',');
        }
    }

    /// Ends the field and its message.
    pub fn close(self, format: Format, out: &mut Vec<u8>) {
        if format == Format::Json {
            out.extend_from_slice(if self.is_repeated { b"]}" } else { b"}" });
        }
    }
}

/// Returns the size of a protobuf field with a tag below 16, and a content of this length.
pub(crate) fn size_of_field(length: usize) -> usize {
    1 + prost::length_delimiter_len(length) + length
}
