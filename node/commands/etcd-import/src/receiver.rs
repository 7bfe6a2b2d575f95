//! Collects the messages of a call. Only silence counts as a timeout, so a large message also passes a slow link.

use std::time::Duration;

use annulus_etcd::{Code, Status};
use annulus_etcd_client::{Failure, Piece};
use bytes::{Bytes, BytesMut};
use tokio::time::timeout;

/// Time for which the source can be silent while it owes a response.
const MAX_SILENCE: Duration = Duration::from_secs(60);
const MAX_MESSAGE_BYTES: usize = 128 << 20;
/// Bytes of a gRPC frame before its message.
const PREFIX_BYTES: usize = 5;

/// Returns the failure of a step that has exceeded [`MAX_SILENCE`].
pub(crate) fn silent() -> Failure {
    Failure::Broken(format!("no response within {MAX_SILENCE:?}"))
}

/// Runs one step of a call.
pub(crate) async fn unless_silent<T>(step: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    timeout(MAX_SILENCE, step).await.unwrap_or_else(|_| Err(silent()))
}

/// Joins the next pieces to a message. Returns `None` at the end of the call.
pub(crate) async fn message<M: prost::Message + Default>(
    mut next_piece: impl AsyncFnMut() -> Result<Option<Piece>, Failure>,
) -> Result<Option<M>, Failure> {
    let mut frame = BytesMut::new();
    while let Some(piece) = unless_silent(next_piece()).await? {
        if frame.len() + piece.bytes.len() > MAX_MESSAGE_BYTES {
            return Err(Status::RESPONSE_TOO_LARGE.into());
        }
        frame.extend_from_slice(&piece.bytes);
        if piece.ends_message {
            let invalid = |error| Status::new(Code::Internal, format!("a response can't be read: {error}"));
            return Ok(Some(M::decode(Bytes::from(frame).slice(PREFIX_BYTES..)).map_err(invalid)?));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use annulus_etcd::Format;
    use annulus_etcd::messages::KeyValue;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_message_arrives_and_a_silent_one_fails() {
        let sent = KeyValue { value: vec![7; 100_000].into(), ..KeyValue::default() };
        for (pause, expected) in [(MAX_SILENCE / 2, Ok(Some(sent.clone()))), (MAX_SILENCE * 2, Err(silent()))] {
            let mut rest = Format::Grpc.single(&sent);
            let next_piece = async || {
                sleep(pause).await;
                let bytes = rest.split_to(rest.len().min(1000));
                Ok(Some(Piece { bytes, starts_message: false, ends_message: rest.is_empty() }))
            };
            assert_eq!(message(next_piece).await, expected);
        }
    }
}
