//! The state of one port of one I/O thread, and the checks that several handlers share.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_api::header::{self, CLUSTER};
use annulus_core::id::{ClusterId, GroupId, MemberId};
use annulus_core::map::Map;
use annulus_http::response::Response;
use annulus_http::{Kind, Problem};
use http::header::HeaderValue;
use tokio::sync::watch::Receiver;
use tokio::time::sleep;

use super::keyspace_feeds::Feeds;
use super::lock_lookups::Lookups;
use super::port::Port;
use super::resources::Resources;
use crate::activity::sampler::Sampler;
use crate::http::protocol::query;
use crate::router::{Router, WAITS_FOR_STORE};
use crate::transactions::Transactions;

/// Maximum time for which a request waits until a new store has a format level, and the interval of its checks.
const FIRST_LEVEL_WAIT: Duration = Duration::from_secs(2);
const FIRST_LEVEL_POLL: Duration = Duration::from_millis(10);

/// One port of one I/O thread.
pub(crate) struct Edge<R> {
    pub(crate) port: Port,
    pub(crate) router: Rc<R>,
    pub(crate) resources: Arc<Resources>,
    /// Cached `Annulus-Epoch` header.
    epoch: RefCell<(u64, HeaderValue)>,
    /// Cached id of this member's store, and its text form.
    cluster: RefCell<(Option<ClusterId>, String)>,
    member: OnceCell<MemberId>,
    pub(crate) lookups: Lookups,
    pub(crate) keyspace_feeds: Feeds,
    pub(crate) transactions: Transactions<R>,
    pub(crate) sampler: Sampler,
    shutdown: Receiver<bool>,
}

impl<R: Router> Edge<R> {
    pub(crate) fn new(port: Port, router: Rc<R>, resources: Arc<Resources>, shutdown: Receiver<bool>) -> Self {
        let epoch = RefCell::new((0, HeaderValue::from(0)));
        let transactions = Transactions::new(Rc::clone(&router), Arc::clone(&resources.metrics));
        let (lookups, cluster) = (Lookups::default(), RefCell::default());
        let (member, keyspace_feeds) = (OnceCell::new(), Feeds::default());
        let sampler = Sampler::new(std::time::Instant::now(), rand::random());
        Self {
            port,
            router,
            resources,
            epoch,
            cluster,
            member,
            lookups,
            keyspace_feeds,
            transactions,
            sampler,
            shutdown,
        }
    }

    /// Returns the current map, or the problem `not-bootstrapped`.
    pub(crate) fn map(&self) -> Result<Arc<Map>, Problem> {
        self.router.map().ok_or_else(|| Problem::temporary(Kind::NotBootstrapped, WAITS_FOR_STORE))
    }

    /// Checks that all members support `what`, which was added with this format level.
    ///
    /// A new store accepts requests just before it has agreed on its level, so this waits for the second map.
    pub(crate) async fn check_level(&self, level: u16, what: &str) -> Result<(), Problem> {
        let mut waited = Duration::ZERO;
        while waited < FIRST_LEVEL_WAIT && self.map().map(|map| map.epoch == 1 && map.level == 0)? {
            sleep(FIRST_LEVEL_POLL).await;
            waited += FIRST_LEVEL_POLL;
        }
        if self.map()?.level >= level {
            return Ok(());
        }
        let detail = format!(
            "{what} works only when all members run a release that supports it, and some do not yet; nothing was changed"
        );
        Err(Problem::new(Kind::UpdateUnfinished, detail).with("format_level", level))
    }

    /// Returns the id of this member.
    pub(crate) fn member(&self) -> MemberId {
        *self.member.get_or_init(|| self.router.status().id)
    }

    /// Returns a receiver that becomes true at shutdown.
    pub(crate) fn shutdown(&self) -> Receiver<bool> {
        self.shutdown.clone()
    }

    /// Waits for the shutdown signal.
    pub(crate) async fn stopped(&self) {
        // A dropped sender also means shutdown.
        let _ = self.shutdown.clone().wait_for(|stop| *stop).await;
    }

    /// Adds `Annulus-Leader` if another member leads the group, so that the client sends its next request there.
    ///
    /// A client may have read the ring before an election, or from a member without a replica. Without this header, its
    /// requests would be forwarded until the map changes.
    pub(crate) fn add_leader_header(
        &self,
        group: GroupId,
        result: Result<Response, Problem>,
    ) -> Result<Response, Problem> {
        let Some(leader) = self.router.other_leader(group) else { return result };
        let value = HeaderValue::try_from(leader.to_string()).expect("an id is made of hexadecimal digits");
        match result {
            Ok(mut response) => {
                response.headers_mut().insert(header::LEADER, value);
                Ok(response)
            }
            Err(problem) => Err(problem.header(header::LEADER, value)),
        }
    }

    /// Rejects a request for another store. A member that has no store yet skips the check.
    pub(crate) fn check_cluster(&self, requested: &[u8]) -> Result<(), Problem> {
        let Some(cluster) = self.router.map().map(|map| map.cluster) else { return Ok(()) };
        let mut own = self.cluster.borrow_mut();
        if own.0 != Some(cluster) {
            *own = (Some(cluster), cluster.to_string());
        }
        if own.1.as_bytes().eq_ignore_ascii_case(requested) {
            return Ok(());
        }
        let requested =
            std::str::from_utf8(requested).ok().and_then(|text| text.parse::<ClusterId>().ok()).ok_or_else(|| {
                let detail = "`Annulus-Cluster` must be the id of a store, as returned by `GET /v1/ring`";
                Problem::new(Kind::InvalidHeader, detail).with("header", CLUSTER.as_str())
            })?;
        if requested == cluster {
            return Ok(());
        }
        let detail = format!(
            "this member belongs to store {cluster}, but the request is for {requested}; nothing was changed; read \
             the ring again"
        );
        Err(Problem::new(Kind::WrongCluster, detail).with("cluster", cluster.to_string()))
    }

    /// Returns the value of `Annulus-Epoch`.
    pub(crate) fn epoch_header(&self) -> HeaderValue {
        let epoch = self.router.map().map_or(0, |map| map.epoch);
        let mut last = self.epoch.borrow_mut();
        if last.0 != epoch {
            *last = (epoch, HeaderValue::from(epoch));
        }
        last.1.clone()
    }

    /// Parses the `timeout` parameter, or returns the default.
    pub(crate) fn timeout(&self, parameter: Option<&str>) -> Result<Duration, Problem> {
        let limits = &self.resources.limits;
        parameter.map_or(Ok(limits.default_timeout), |value| query::duration("timeout", value, limits.max_timeout))
    }
}
