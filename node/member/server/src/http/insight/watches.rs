//! `GET /v1/watches`: the open watches of all members.

use annulus_access::Can;
use annulus_api::owners::WatchList;
use annulus_http::response::content;
use annulus_http::{Problem, Response};
use bytes::Bytes;

use super::gather::{QUICK, ask_all};
use super::keyspace_reader::take_turn;
use super::question::Question;
use super::view::View;
use crate::activity::watches::{Selection, Visible, rank};
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

pub(super) async fn list<R: Router>(edge: &Edge<R>, view: &View<'_>, query: Option<&str>) -> Result<Response, Problem> {
    let [keyspace, id, limit] = query::parameters(query, ["keyspace", "id", "limit"])?;
    let (keyspace, limit) = (keyspace.map(|name| view.keyspace(name)).transpose()?, query::limit(limit)?);
    let id = id.map(query::segment).transpose()?.map(String::from);
    let visible = (!view.sees_all).then(|| {
        let owned = |parts: Vec<Bytes>| parts.into_iter().map(Vec::from).collect();
        let of_v1 = |can| owned(view.caller.visible(can, &Bytes::new()).unwrap_or_default());
        let keyspace = keyspace.as_ref().or(view.own_keyspace.as_ref());
        Visible {
            subject: view.caller.subject().map(str::to_owned),
            keys: of_v1(Can::Read),
            locks: of_v1(Can::Inspect),
            keyspace: keyspace.map(ToString::to_string),
            all_keyspaces: view
                .caller
                .all_keyspaces()
                .iter()
                .flat_map(|it| it.within(Can::Read, b""))
                .map(Vec::from)
                .collect(),
            keyspace_keys: owned(keyspace.and_then(|name| view.parts_in(name, &Bytes::new()).ok()).unwrap_or_default()),
        }
    });
    let selection = Selection { id, keyspace: keyspace.map(|name| name.to_string()), visible, limit };
    let (map, _turn, mut all) = (edge.map()?, take_turn(edge, view).await?, WatchList::default());
    let add = |_: &_, found: Result<WatchList, _>| {
        let WatchList { watches, total, .. } = found.unwrap_or_default();
        all.total += total;
        all.watches.extend(watches);
        all.watches.sort_by_key(|watch| rank(watch.lag_ms, watch.age_ms));
        all.watches.truncate(limit);
    };
    let coverage = ask_all(edge, &map, &Question::Watches(selection), QUICK, add).await;
    Ok(content("application/json", edge.resources.memory.hold(to_json(&WatchList { coverage, ..all }))?))
}
