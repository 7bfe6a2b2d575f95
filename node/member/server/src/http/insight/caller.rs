//! `GET /v1/caller`: the subject and the rights of the request's sender.

use annulus_access::{Can, Rights};
use annulus_api::caller::{Caller, KeyRights};
use annulus_http::response::content;
use annulus_http::{Problem, Response};
use bytes::Bytes;

use super::view::{View, is_admin};
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;

pub(super) fn handle<R>(edge: &Edge<R>, view: &View<'_>, query: Option<&str>) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    let (caller, keyspace) = (view.caller, view.caller.keyspace().ok());
    let prefixes = |can| texts(&caller.visible(can, &Bytes::new()).unwrap_or_default());
    let body = Caller {
        subject: caller.subject().map(str::to_owned),
        admin: is_admin(edge, caller),
        open: caller.is_unrestricted(),
        open_namespaces: edge.resources.security.in_effect().open_namespaces.clone(),
        sees_all_names: view.sees_all,
        metrics: caller.may(Can::Metrics, b""),
        keys: KeyRights { read: prefixes(Can::Read), write: prefixes(Can::Write) },
        inspect: prefixes(Can::Inspect),
        keyspace: keyspace.as_ref().map(|access| access.name.to_string()),
        keyspace_keys: keyspace.map(|access| key_rights(&access.keys())).unwrap_or_default(),
        all_keyspaces: caller.all_keyspaces().map(|rights| key_rights(rights)).unwrap_or_default(),
    };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&body))?))
}

fn key_rights(rights: &Rights) -> KeyRights {
    KeyRights { read: texts(&rights.within(Can::Read, b"")), write: texts(&rights.within(Can::Write, b"")) }
}

/// The prefixes of rules are UTF-8, so nothing is lost.
fn texts(prefixes: &[impl AsRef<[u8]>]) -> Vec<String> {
    prefixes.iter().map(|prefix| String::from_utf8_lossy(prefix.as_ref()).into_owned()).collect()
}
