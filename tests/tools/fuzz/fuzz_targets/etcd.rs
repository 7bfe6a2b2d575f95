//! Fuzzes the requests of the etcd API. Splitting, decoding and checking must not panic, and a decoded request must survive both
//! encodings.

#![no_main]

use std::fmt::Debug;

use annulus_etcd::messages::{ProclaimRequest, TxnRequest, WatchRequest};
use annulus_etcd::{Format, Message, Plan, Splitter, parse_timeout};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;

const FORMATS: [Format; 2] = [Format::Grpc, Format::Json];

fn round_trip<M: Message + PartialEq + Debug>(format: Format, bytes: &Bytes) -> Option<M> {
    let message = M::read(format, bytes.clone()).ok()?;
    for format in FORMATS {
        let mut encoded = Vec::new();
        message.write(format, &mut encoded);
        // The formats have different limits on size and depth.
        if let Ok(decoded) = M::read(format, encoded.into()) {
            assert_eq!(decoded, message);
        }
    }
    Some(message)
}

fuzz_target!(|bytes: &[u8]| {
    let _ = parse_timeout(bytes);
    for format in FORMATS {
        let (mut splitter, mut messages) = (Splitter::new(format), vec![Bytes::copy_from_slice(bytes)]);
        for part in bytes.chunks(7) {
            splitter.push(Bytes::copy_from_slice(part));
            messages.extend(std::iter::from_fn(|| splitter.pop().ok()?));
        }
        for message in &messages {
            round_trip::<WatchRequest>(format, message);
            round_trip::<ProclaimRequest>(format, message);
            let _ = round_trip::<TxnRequest>(format, message).map(Plan::txn);
        }
    }
});
