//! Saves bookmarks on several members, so that a watch can continue when one of them fails.

use std::sync::PoisonError;
use std::time::Duration;

use annulus_core::changes::{Position, WATCH_LEVEL};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::Reply;
use annulus_core::map::Map;
use annulus_core::watch::{Bookmark, Call, LONG_ID_CHARACTERS, bookmark_keepers, id_at, id_near};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::watch_hub::{Hub, send};
use crate::router::Router;

/// Maximum time between two saves of a bookmark that is in use. A member that restarts has lost its copy.
pub(crate) const RENEWAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_millis(500);
/// Number of other members that get each bookmark.
const COPIES: usize = 2;
/// Longest id of a listing. Each new bookmark removes older ones, so listings avoid them for longer than watches.
const LISTING_ID_CHARACTERS: usize = 2 * LONG_ID_CHARACTERS;

/// Saves a bookmark on this member and the next ones. Returns whether it survives the failure of one of them.
pub(crate) async fn save(router: &impl Router, map: &Map, own: MemberId, bookmark: &Bookmark) -> bool {
    if !save_on(router, own, bookmark).await {
        return false;
    }
    let linked = bookmark_keepers(map, own).filter(|id| router.is_linked(*id)).take(COPIES);
    let mut saves: FuturesUnordered<_> = linked.map(|id| save_on(router, id, bookmark)).collect();
    // All requests are sent before the first reply, so a frozen member delays nothing.
    while let Some(is_saved) = saves.next().await {
        if is_saved {
            return true;
        }
    }
    map.members.len() == 1
}

async fn save_on(router: &impl Router, member: MemberId, bookmark: &Bookmark) -> bool {
    let call = Call { group: GroupId::MAP, to: Some(member), request: bookmark.save() };
    matches!(send(router, &call, TIMEOUT).await, Reply::Watch(_))
}

impl Hub {
    /// Returns the id of a listing that has read the partitions at these positions.
    pub(crate) async fn id_of_listing(&self, router: &impl Router, map: &Map, positions: &[Position]) -> Bytes {
        let id = id_at(map.cluster, positions);
        if id.len() <= LISTING_ID_CHARACTERS || map.level < WATCH_LEVEL {
            return id;
        }
        let latest = || self.listing_bookmark.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = latest().clone().filter(|(saved_at, _)| saved_at.elapsed() < RENEWAL);
        let id = recent.map(|(_, bookmark)| id_near(map.cluster, Some(&bookmark), positions));
        if let Some(id) = id.filter(|id| id.len() <= LISTING_ID_CHARACTERS) {
            return id;
        }
        let bookmark = Bookmark::new(map.cluster, positions);
        // If this fails, a watch from the id starts with a reset.
        Box::pin(save(router, map, router.status().id, &bookmark)).await;
        let id = id_near(map.cluster, Some(&bookmark), positions);
        *latest() = Some((Instant::now(), bookmark));
        id
    }
}
