//! `/openapi.json`: that of a member, and what a sidecar adds to it.

use std::time::Duration;

use annulus_http::problem::TYPE_PREFIX;
use annulus_http::response::Response;
use annulus_http::route::{Port, Route};
use bytes::Bytes;
use http::{Method, StatusCode, header};
use serde_json::{Value, json};

use super::edge::Edge;
use super::problem::{Kind, Problem};
use super::relay::{Sending, message, response, time};

use crate::directory::Place;
use crate::options::ttl_text;
use crate::verdict::Safety;

const ABOUT: &str = "This is a sidecar: it sends each request to the leader of its key, repeats what is safe to repeat, and gives each \
    write an Idempotency-Key that has none. It keeps the locks that are taken through it: it renews them until they are given up or \
    the pod ends, and tells by `lock-lost` of one that it could not keep.";
const LOCK: &str = "The lock of this pod under which the write is done, percent-encoded; in the place of Annulus-Fence, whose token \
    the sidecar knows. 409 `lock-lost`: it was held, and is not any more; 409 `lock-not-held`: the pod does not hold it, or a process \
    with an `owner` of its own does.";
const IDEMPOTENCY_KEY: &str = "The name that the sidecar gave a write. Only in problems of the type `outcome-unknown`: the same write with \
    this Idempotency-Key is done once.";
const OWNER: &str = " Without one the lock is the pod's: who asks once more gets what is held already, with the same token, and \
    Annulus-Lock stands for it.";

const RENEWAL: &str = "Who renews the lock. pod (or left out): the sidecar, until the lock is released or the pod ends; a process that \
    dies keeps it. connection: the sidecar, while the response is open; its first line is the grant, and it ends with a line with `lost` if the \
    lock is lost; close the connection to release the lock. client: the client, with `/v1/locks/{name}/renew`; otherwise the lock ends after \
    `ttl_ms`. With connection and client, writes need Annulus-Fence with the token.";

/// Answers with the description of what this port takes.
pub(super) async fn answer(edge: &Edge, mut parts: http::request::Parts) -> Result<Response, Problem> {
    let _place = edge.resources.admit(Route::OpenApi)?;
    let time = time(edge, parts.uri.query());
    // HEAD is told how long that is which GET gets.
    parts.method = Method::GET;
    let message = message(parts, Bytes::new())?;
    let sending = Sending { place: Place::AnyMember, message, safety: Safety::Read, time, is_timed: false };
    let mut answer = sending.answer(edge).await?;
    if answer.status == StatusCode::OK
        && let Ok(mut description) = serde_json::from_slice(&answer.body)
    {
        extend(&mut description, edge.client.deadline());
        answer.body = Bytes::from(description.to_string());
        answer.headers.remove(header::CONTENT_LENGTH);
    }
    Ok(response(answer))
}

/// Makes a member's description a sidecar's. Of one that is built otherwise than it is known, what is not found stays as it is.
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
        types.extend(own.map(|kind| Value::from(format!("{TYPE_PREFIX}{}", kind.slug()))));
    }
    if let Some(Value::Object(timeout)) = description.pointer_mut("/components/parameters/Timeout/schema") {
        timeout.insert("default".to_owned(), json!(ttl_text(timeout_by_default)));
    }
    if let Some(Value::Object(fields)) = description.pointer_mut("/components/schemas/Problem/properties") {
        fields.insert("idempotency_key".to_owned(), json!({"type": "string", "description": IDEMPOTENCY_KEY}));
    }
    let Some(wish) = description.pointer_mut("/components/schemas/LockWish") else { return };
    if let Some(required) = wish.get_mut("required").and_then(Value::as_array_mut) {
        required.retain(|field| field != "owner");
    }
    if let Some(properties) = wish.get_mut("properties").and_then(Value::as_object_mut) {
        let renewals = ["pod", "connection", "client"];
        properties.insert("renewal".to_owned(), json!({"type": "string", "enum": renewals, "description": RENEWAL}));
    }
    if let Some(owner) = wish.pointer_mut("/properties/owner").and_then(Value::as_object_mut) {
        let about = owner.get("description").and_then(Value::as_str).unwrap_or_default().to_owned();
        owner.insert("description".to_owned(), json!((about + OWNER).trim()));
    }
}

/// Whatever takes a fence takes the name of a lock in its place.
fn offer_lock(operation: &mut Value) {
    let Some(parameters) = operation.get_mut("parameters").and_then(Value::as_array_mut) else { return };
    let is_fence = |parameter: &Value| {
        parameter["name"] == "Annulus-Fence" || parameter["$ref"] == "#/components/parameters/Fence"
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
    fn a_members_description_tells_of_locks_and_of_no_admin() {
        let mut description = serde_json::from_str(include_str!("../../../server/src/http/openapi.json")).unwrap();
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
        let wish = &description["components"]["schemas"]["LockWish"];
        assert_eq!(wish["required"], json!(["ttl_ms"]));
        assert_eq!(wish["properties"]["renewal"]["enum"][1], "connection");
        assert!(wish["properties"]["owner"]["description"].as_str().unwrap().contains("the lock is the pod's"));
        assert!(description["info"]["description"].as_str().unwrap().starts_with("This is a sidecar"));
    }

    #[test]
    fn of_one_that_is_built_otherwise_nothing_is_lost() {
        for other in [json!([]), json!({"paths": {"/v1/kv/{key}": {"put": 7}}, "components": {"schemas": 1}})] {
            let mut extended = other.clone();
            extend(&mut extended, Duration::from_secs(10));
            assert_eq!(extended, other);
        }
    }
}
