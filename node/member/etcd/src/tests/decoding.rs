//! Frames, JSON and damaged requests.

use std::io::Read;

use proptest::collection::vec;
use proptest::prelude::{any, proptest};
use proptest::sample::{Index, select};

use super::*;
use crate::messages::{AuthenticateRequest, DELETE, Event, KeyValue};
use crate::{Code, Format, MAX_JSON_BYTES, Message, Plan, Splitter, Status};

const FORMATS: &[Format] = &[Format::Grpc, Format::Json];

fn split(format: Format, body: &[u8], part_bytes: usize) -> Result<Vec<Bytes>, Status> {
    let (mut splitter, mut messages) = (Splitter::new(format), Vec::new());
    for part in body.chunks(part_bytes) {
        splitter.push(Bytes::copy_from_slice(part));
        while let Some(message) = splitter.pop()? {
            messages.push(message);
        }
    }
    Ok(messages)
}

#[test]
fn gzip_is_unpacked_up_to_the_limit_of_a_frame() {
    let frame = |packed: &[u8]| [&[1][..], &u32::try_from(packed.len()).unwrap().to_be_bytes(), packed].concat();
    let pack = |message: &[u8]| {
        let mut packed = Vec::new();
        flate2::bufread::GzEncoder::new(message, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        packed
    };
    let body = [frame(&pack(b"first")), vec![0, 0, 0, 0, 1, b'b'], frame(&pack(b""))].concat();
    assert_eq!(split(Format::Grpc, &body, 3).unwrap(), ["first", "b", ""]);
    assert_eq!(split(Format::Grpc, &frame(&pack(&vec![0; 3 << 20])), 1000), Err(Status::TOO_LARGE));
    assert_eq!(split(Format::Grpc, &frame(b"snappy"), 3), Err(Status::COMPRESSED));
    assert_eq!(split(Format::Grpc, &frame(&pack(b"first")[..20]), 3).unwrap_err().code, Code::InvalidArgument);
}

#[test]
fn json_has_strings_for_numbers_and_omits_defaults() {
    let event =
        Event { kind: DELETE, kv: Some(KeyValue { key: "a".into(), lease: -7, ..KeyValue::default() }), prev_kv: None };
    let line = concat!(r#"{"result":{"type":"DELETE","kv":{"key":"YQ==","lease":"-7"}}}"#, "\n");
    assert_eq!(Format::Json.streamed(&event), line);
}

#[test]
fn json_requests_have_several_spellings() {
    for text in [
        r#"{"key":"AA==","range_end":"AA==","limit":"9007199254740993","sort_order":"DESCEND"}"#,
        r#"{"key":"AA==\n","rangeEnd":"AA==","limit":9007199254740993,"sortOrder":2,"revision":null,"x":[{}]}"#,
    ] {
        assert_eq!(
            RangeRequest::read(Format::Json, text.into()),
            Ok(RangeRequest { limit: (1 << 53) + 1, sort_order: 2, ..all() })
        );
    }
}

#[test]
fn invalid_json_names_its_field() {
    for (text, part) in [
        (
            r#"{"success":[{"request_put":{"key":"!"}}]}"#,
            "`success`: `request_put`: `key`: expected a string in base64",
        ),
        (r#"{"compare":[{"version":1.5}]}"#, "`version`: expected an integer"),
        (r#"{"compare":[{"result":"SAME"}]}"#, "expected one of EQUAL, GREATER"),
        (r#"{"failure":[null]}"#, "expected an object"),
        ("{} {}", "not valid JSON"),
    ] {
        let error = TxnRequest::read(Format::Json, text.into()).unwrap_err();
        assert!(error.code == Code::InvalidArgument && error.message.contains(part), "{error}");
    }
}

#[test]
fn many_empty_operations_are_rejected_before_they_are_decoded() {
    let json = format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(10_000));
    assert_eq!(TxnRequest::read(Format::Json, json.into()), Err(Status::TOO_MANY_OPERATIONS));
    assert_eq!(TxnRequest::read(Format::Grpc, [0x12, 0].repeat(700_000).into()), Err(Status::TOO_MANY_OPERATIONS));
}

#[test]
fn a_json_stream_has_only_objects_of_limited_size() {
    assert_eq!(split(Format::Json, b" {}\r\n{ } ", 1).unwrap(), ["{}", "{ }"]);
    assert_eq!(split(Format::Json, b"{}}", 9).unwrap_err().code, Code::InvalidArgument);
    assert_eq!(split(Format::Json, &vec![b'{'; MAX_JSON_BYTES + 1], 1 << 14), Err(Status::TOO_LARGE));
}

proptest! {
    #[test]
    fn messages_survive_any_division_into_parts(format in select(FORMATS), names in vec(r#"[{}"\\ é]{0,8}"#, 0..4), part_bytes in 1..40_usize) {
        let sent: Vec<_> = names.into_iter().map(|name| AuthenticateRequest { name, password: String::new() }).collect();
        let body: Vec<u8> = sent.iter().flat_map(|message| format.single(message)).collect();
        let received = split(format, &body, part_bytes).unwrap().into_iter().map(|bytes| Message::read(format, bytes));
        assert_eq!(received.collect::<Result<Vec<_>, _>>(), Ok(sent));
    }

    #[test]
    fn a_damaged_request_is_rejected_or_survives_a_round_trip(format in select(FORMATS), padding in select(&[0, 9000][..]), damage in vec(any::<(Index, u8)>(), 0..4)) {
        let inner = nested(vec![range(all()), put("a", "1")], vec![delete("a", "b")]);
        let mut body = format.single(&txn(vec![inner, put("z", vec![0; padding])])).to_vec();
        for (index, byte) in damage {
            let at = index.index(body.len() - padding);
            body[at] = byte;
        }
        for request in split(format, &body, 50).into_iter().flatten().flat_map(|bytes| TxnRequest::read(format, bytes)) {
            assert_eq!(TxnRequest::read(Format::Json, Format::Json.single(&request)).as_ref(), Ok(&request));
            assert!(Plan::txn(request).err().is_none_or(|error| error.code == Code::InvalidArgument));
        }
    }
}
