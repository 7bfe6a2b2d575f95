//! Parses `AdmissionReview` requests (`admission.k8s.io/v1`) and builds the responses.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};

use super::patch::Outcome;
use super::pod::Pod;

const API_VERSION: &str = "admission.k8s.io/v1";
const KIND: &str = "AdmissionReview";

/// An admission request for one pod.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    /// Must be copied to the response.
    pub uid: String,
    pub namespace: String,
    /// `None` unless the request creates a pod.
    pub new_pod: Option<Pod>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Review {
    api_version: String,
    kind: String,
    request: Option<WireRequest>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireRequest {
    uid: String,
    operation: String,
    #[serde(default)]
    namespace: String,
    kind: Kind,
    #[serde(default)]
    sub_resource: String,
    object: Option<Pod>,
}

#[derive(Deserialize)]
struct Kind {
    group: String,
    version: String,
    kind: String,
}

/// Parses and validates an `AdmissionReview`.
pub fn read(body: &[u8]) -> Result<Request, String> {
    let review: Review = serde_json::from_slice(body).map_err(|error| format!("invalid AdmissionReview: {error}"))?;
    if review.api_version != API_VERSION || review.kind != KIND {
        let (version, kind) = (super::request::quoted(&review.api_version), super::request::quoted(&review.kind));
        return Err(format!("expected {KIND} of {API_VERSION}, but received {kind} of {version}"));
    }
    let wire = review.request.ok_or_else(|| "the AdmissionReview has no request".to_owned())?;
    let is_pod = wire.kind.group.is_empty() && wire.kind.version == "v1" && wire.kind.kind == "Pod";
    if !is_pod {
        return Err("the request is not about a Pod: the webhook's rules must match only v1 pods".to_owned());
    }
    // Containers cannot be added to an existing pod.
    let is_new = wire.operation == "CREATE" && wire.sub_resource.is_empty();
    if is_new && (wire.object.is_none() || wire.namespace.is_empty()) {
        return Err("the CREATE request has no object or no namespace".to_owned());
    }
    Ok(Request { uid: wire.uid, namespace: wire.namespace, new_pod: wire.object.filter(|_| is_new) })
}

/// Builds the `AdmissionReview` response for a decision.
pub fn answer(uid: &str, outcome: &Outcome) -> Value {
    let mut response = json!({"uid": uid, "allowed": true});
    match outcome {
        Outcome::Untouched(None) => {}
        Outcome::Untouched(Some(warning)) => response["warnings"] = json!([warning]),
        Outcome::Refused(refusal) => {
            response["allowed"] = json!(false);
            response["status"] = json!({
                "status": "Failure", "code": 403, "reason": "Forbidden", "message": refusal.to_string(),
            });
        }
        Outcome::Patched(steps) => {
            response["patchType"] = json!("JSONPatch");
            response["patch"] = json!(STANDARD.encode(json!(steps).to_string()));
        }
    }
    json!({"apiVersion": API_VERSION, "kind": KIND, "response": response})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inject::request::Refusal;

    fn review(change: impl FnOnce(&mut Value)) -> Result<Request, String> {
        let mut review = json!({
            "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
            "request": {
                "uid": "7", "operation": "CREATE", "namespace": "shop", "dryRun": true,
                "kind": {"group": "", "version": "v1", "kind": "Pod"},
                "resource": {"group": "", "version": "v1", "resource": "pods"},
                "object": {"metadata": {}, "spec": {}}, "oldObject": null,
            },
        });
        change(&mut review);
        read(review.to_string().as_bytes())
    }

    #[test]
    fn only_pod_creation_is_handled() {
        assert!(review(|_| {}).unwrap().new_pod.is_some());
        for (field, value) in [("operation", "UPDATE"), ("operation", "DELETE"), ("subResource", "ephemeralcontainers")]
        {
            let request = review(|review| review["request"][field] = json!(value)).unwrap();
            assert_eq!((request.uid.as_str(), request.new_pod), ("7", None), "{field} {value}");
        }
        let deleted = review(|review| {
            review["request"]["operation"] = json!("DELETE");
            review["request"]["object"] = Value::Null;
        });
        assert_eq!(deleted.unwrap().new_pod, None);
    }

    #[test]
    fn invalid_review_is_rejected_with_a_reason() {
        for body in ["", "{", "[]", "null", "{\"kind\": 7}", "\u{0}"] {
            assert!(read(body.as_bytes()).unwrap_err().contains("invalid AdmissionReview"), "{body}");
        }
        assert!(read(&[0xff, 0xfe]).unwrap_err().contains("invalid AdmissionReview"));
        let cases: [(&str, Value, &str); 8] = [
            ("/apiVersion", json!("admission.k8s.io/v1beta1"), "expected AdmissionReview"),
            ("/kind", json!("Pod"), "expected AdmissionReview"),
            ("/request", Value::Null, "no request"),
            ("/request/kind/kind", json!("Deployment"), "not about a Pod"),
            ("/request/kind/group", json!("apps"), "not about a Pod"),
            ("/request/object", Value::Null, "no object"),
            ("/request/namespace", json!(""), "no namespace"),
            ("/request/object/spec", json!([]), "spec: invalid type"),
        ];
        for (path, value, expected) in cases {
            let message = review(|review| *review.pointer_mut(path).unwrap() = value).unwrap_err();
            assert!(message.contains(expected), "{path}: {message}");
        }
    }

    #[test]
    fn response_has_the_uid_and_the_reason() {
        let refused = answer("7", &Outcome::Refused(Refusal("for this reason".to_owned())));
        assert_eq!(refused["response"]["allowed"], false);
        assert_eq!(refused["response"]["status"]["message"], "for this reason");
        let warned = answer("7", &Outcome::Untouched(Some("note".to_owned())));
        assert_eq!(warned["response"], json!({"uid": "7", "allowed": true, "warnings": ["note"]}));
        assert_eq!(answer("7", &Outcome::Untouched(None))["response"], json!({"uid": "7", "allowed": true}));
    }
}
