//! Serves `/openapi.json`: a member's API description with the sidecar's additions.

use std::time::Duration;

use annulus_api::header::FENCE;
use annulus_api::route::{Port, Route};
use annulus_api::sidecar::Renewal;
use annulus_http::response::Response;
use bytes::Bytes;
use http::{Method, StatusCode, header};
use serde_json::{Value, json};

use super::edge::Edge;
use super::problem::{Kind, Problem};
use super::relay::{Forward, message, response, time};
use crate::directory::Target;
use crate::options::ttl_text;
use crate::verdict::Safety;

const ABOUT: &str = "This is a sidecar. It sends each request to the leader of its key, retries when that is safe, and adds an \
 Idempotency-Key to writes that have none. It renews the locks that are acquired through it until they are \
 released or the pod ends. It reports a lost lock with the problem type `lock-lost`.";
const LOCK: &str = "Percent-encoded name of the pod's lock that protects this write. Use it instead of Annulus-Fence: the sidecar \
 adds the token. Returns 409 `lock-lost` if the lock is no longer held. Returns 409 `lock-not-held` if the pod \
 does not hold it, or if it was acquired with a different `owner`.";
const IDEMPOTENCY_KEY: &str = "The idempotency key that the sidecar used for a write. Only in problems of the type `outcome-unknown`. If you \
 retry with this Idempotency-Key, the write is applied only once.";
const OWNER: &str = " If omitted, the lock belongs to the pod, and writes can use Annulus-Lock.";
const REENTRANT: &str = "Returns the same token if the pod already holds the lock, for example to a restarted process. By default, a \
 second request of the pod waits like any other client.";

const RENEWAL: &str = "Renewal mode. `pod` (default): the sidecar renews the lock until it is released or the pod ends, even if the \
 process dies. `connection`: the sidecar renews it while the response is open. The first line is the grant, and \
 a final line with `lost` reports a loss. Close the connection to release the lock. `client`: the client must \
 call `/v1/locks/{name}/renew`, or the lock expires after `ttl_ms`. With `connection` and `client`, writes need \
 Annulus-Fence with the token.";

/// Handles a request for the API description.
pub(super) async fn reply(edge: &Edge, mut parts: http::request::Parts) -> Result<Response, Problem> {
    let _slot = edge.resources.admit(Route::OpenApi)?;
    let time = time(edge, parts.uri.query());
    // HEAD must report the length of the extended document.
    parts.method = Method::GET;
    let message = message(parts, Bytes::new())?;
    let forward = Forward { target: Target::AnyMember, message, safety: Safety::Read, time, is_timed: false };
    let mut reply = forward.send(edge).await?;
    if reply.status == StatusCode::OK
        && let Ok(mut description) = serde_json::from_slice(&reply.body)
    {
        extend(&mut description, edge.client.deadline());
        reply.body = Bytes::from(description.to_string());
        reply.headers.remove(header::CONTENT_LENGTH);
    }
    Ok(response(reply))
}

/// Adds the sidecar's features to a member's description. Parts with an unexpected structure are left unchanged.
fn extend(description: &mut Value, timeout_by_default: Duration) {
    if let Some(Value::String(about)) = description.pointer_mut("/info/description") {
        *about = format!("{ABOUT} {about}");
    }
    // The application needs no credentials.
    if let Some(security) = description.get_mut("security") {
        *security = json!([]);
    }
    if let Some(paths) = description.get_mut("paths").and_then(Value::as_object_mut) {
        paths.retain(|path, _| Route::of(Port::Sidecar, path) != Route::Unknown);
        for operation in paths.values_mut().filter_map(Value::as_object_mut).flat_map(|path| path.values_mut()) {
            offer_lock(operation);
        }
    }
    let types =
        description.pointer_mut("/components/schemas/Problem/properties/type/enum").and_then(Value::as_array_mut);
    if let Some(types) = types {
        let own = Kind::ALL.iter().filter(|kind| kind.is_only_from_sidecars());
        types.extend(own.map(|kind| Value::from(kind.uri())));
    }
    if let Some(Value::Object(timeout)) = description.pointer_mut("/components/parameters/Timeout/schema") {
        timeout.insert("default".to_owned(), json!(ttl_text(timeout_by_default)));
    }
    if let Some(Value::Object(fields)) = description.pointer_mut("/components/schemas/Problem/properties") {
        fields.insert("idempotency_key".to_owned(), json!({"type": "string", "description": IDEMPOTENCY_KEY}));
    }
    let Some(schema) = description.pointer_mut("/components/schemas/LockWish") else { return };
    if let Some(required) = schema.get_mut("required").and_then(Value::as_array_mut) {
        required.retain(|field| field != "owner");
    }
    if let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) {
        properties
            .insert("renewal".to_owned(), json!({"type": "string", "enum": Renewal::ALL, "description": RENEWAL}));
        properties.insert("reentrant".to_owned(), json!({"type": "boolean", "description": REENTRANT}));
    }
    if let Some(owner) = schema.pointer_mut("/properties/owner").and_then(Value::as_object_mut) {
        let about = owner.get("description").and_then(Value::as_str).unwrap_or_default().to_owned();
        owner.insert("description".to_owned(), json!((about + OWNER).trim()));
    }
}

/// Adds `Annulus-Lock` to an operation that accepts a fence.
fn offer_lock(operation: &mut Value) {
    let Some(parameters) = operation.get_mut("parameters").and_then(Value::as_array_mut) else { return };
    let is_fence = |parameter: &Value| {
        parameter["name"].as_str().is_some_and(|name| FENCE == name)
            || parameter["$ref"] == "#/components/parameters/Fence"
    };
    if parameters.iter().any(is_fence) {
        parameters.push(json!({
            "name": "Annulus-Lock", "in": "header", "description": LOCK, "schema": {"type": "string", "minLength": 1},
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_gains_lock_options_and_loses_admin_routes() {
        let mut description = serde_json::from_str(annulus_api::openapi::DESCRIPTION).unwrap();
        extend(&mut description, Duration::from_secs(10));
        let paths = description["paths"].as_object().unwrap();
        assert!(
            paths.contains_key("/v1/kv/{key}") && paths.keys().all(|path| !path.starts_with("/admin")),
            "{paths:?}"
        );
        let takes_lock = |path: &str, method: &str| {
            let parameters = description["paths"][path][method]["parameters"].as_array();
            parameters.is_some_and(|all| all.iter().any(|parameter| parameter["name"] == "Annulus-Lock"))
        };
        for (path, method) in [("/v1/kv/{key}", "put"), ("/v1/kv/{key}", "delete"), ("/v1/txn", "post")] {
            assert!(takes_lock(path, method), "{method} {path}");
        }
        assert!(!takes_lock("/v1/kv/{key}", "get") && !takes_lock("/v1/locks/{name}", "post"));
        let types = description["components"]["schemas"]["Problem"]["properties"]["type"]["enum"].as_array().unwrap();
        assert!(types.contains(&json!("https://annulus.dev/problems/lock-lost")));
        assert_eq!(description["components"]["parameters"]["Timeout"]["schema"]["default"], "10s");
        assert_eq!(description["components"]["schemas"]["Problem"]["properties"]["idempotency_key"]["type"], "string");
        let schema = &description["components"]["schemas"]["LockWish"];
        assert_eq!(schema["required"], json!(["ttl_ms"]));
        assert_eq!(schema["properties"]["renewal"]["enum"][1], "connection");
        assert!(schema["properties"]["owner"]["description"].as_str().unwrap().contains("belongs to the pod"));
        assert!(description["info"]["description"].as_str().unwrap().starts_with("This is a sidecar"));
    }

    #[test]
    fn unexpected_structure_is_left_unchanged() {
        for other in [json!([]), json!({"paths": {"/v1/kv/{key}": {"put": 7}}, "components": {"schemas": 1}})] {
            let mut extended = other.clone();
            extend(&mut extended, Duration::from_secs(10));
            assert_eq!(extended, other);
        }
    }
}
