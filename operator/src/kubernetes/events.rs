//! Publishes Kubernetes events. A failure to publish is logged and never fails a round.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::{Event, EventType, Recorder};
use sha2::{Digest, Sha256};

use crate::text::shortened;

/// Longest note of an event that the API server accepts.
const MAX_NOTE_BYTES: usize = 1024;

/// Publishes an event about an object.
pub(crate) async fn publish(
    recorder: &Recorder,
    regarding: &ObjectReference,
    kind: EventType,
    reason: &str,
    note: &str,
) {
    let event = Event {
        type_: kind,
        reason: reason.to_owned(),
        note: Some(shortened(note, MAX_NOTE_BYTES)),
        action: action(reason, note),
        secondary: None,
    };
    if let Err(error) = recorder.publish(&event, regarding).await {
        tracing::debug!(%error, "an event could not be published");
    }
}

/// The recorder counts events with the same reason and action as one, and keeps the first note. So each note has its own action.
fn action(reason: &str, note: &str) -> String {
    let digest = Sha256::digest(note);
    let digest: String = digest[..4].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{reason}-{digest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_notes_get_different_actions() {
        assert_eq!(action("MemberInTrouble", "a"), action("MemberInTrouble", "a"));
        assert_ne!(action("MemberInTrouble", "a"), action("MemberInTrouble", "b"));
        assert!(action(&"x".repeat(100), "a").len() <= 128);
    }
}
