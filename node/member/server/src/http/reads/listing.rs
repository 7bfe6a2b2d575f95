//! Parses the parameters of a listing, and runs the core's [`Listing`] with this member's router, memory and clock.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_access::Can;
use annulus_clock::BootInstant;
use annulus_core::changes::{Position, Space};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::listing::{self, Call, Content, Error, Host, Limits, Listing, Next, Query};
use annulus_core::map::Map;
use annulus_core::map::level::UPDATED_LEVEL;
use annulus_core::partition::Consistency;
use annulus_core::partition::standby::STANDBY_LEVEL;
use annulus_core::time;
use annulus_http::{Kind, Problem, Reservation};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use super::cursor::{self, Source};
use super::page::Page;
use super::snapshots;
use super::standby_reads::{ATTEMPTS, GONE, STANDBY, last_point};
use crate::http::admission::caller::Caller;
use crate::http::protocol::{failure, query};
use crate::http::state::edge::Edge;
use crate::http::state::snapshots::Snapshot;
use crate::http::watch::access::scope_of_listing;
use crate::router::Router;

/// The parsed parameters of a listing of keys or locks. `T` is the content of an item.
pub(crate) struct ListRequest<T> {
    /// The query has the parts of it that the caller may see.
    pub(crate) prefix: Bytes,
    pub(crate) query: Query,
    /// The state that the previous page has read.
    source: Source,
    /// Whether this is the first page, and all pages must be one snapshot.
    pub(crate) starts_snapshot: bool,
    /// The positions at which a watch starts. Those of a read in a moment are later than its keys.
    before_snapshot: Option<Vec<Position>>,
    deadline: Instant,
    content: PhantomData<T>,
}

struct Member<'a, R> {
    router: &'a R,
    room: Reservation,
}

impl<R: Router> Host for Member<'_, R> {
    fn lane_of_read(&self, map: &Map, group: GroupId, consistency: Consistency) -> Option<(MemberId, usize)> {
        self.router.lane_of_read(map, group, consistency)
    }

    fn reserved_bytes(&self) -> usize {
        self.room.amount()
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        self.room.grow(bytes)
    }

    fn shrink_to(&mut self, bytes: usize) {
        self.room.shrink_to(bytes);
    }
}

impl<T: Content> ListRequest<T> {
    /// Distinguishes cursors of this listing from those of others.
    const CURSORS: &'static str = match T::SPACE {
        Space::Keys => "annulus cursor",
        Space::Locks => "annulus lock cursor",
    };

    /// Reads the parameters that every listing takes, in this order: prefix, limit, cursor, consistency, timeout.
    pub(crate) fn read<R: Router>(
        edge: &Edge<R>,
        caller: &Caller,
        can: Can,
        [prefix, limit, cursor, consistency, timeout]: [Option<&str>; 5],
    ) -> Result<Self, Problem> {
        let prefix = Bytes::from(query::bytes("prefix", prefix.unwrap_or(""))?);
        let prefixes = caller.visible(can, &prefix)?;
        let limit = query::limit(limit)?;
        let consistency = query::consistency(consistency)?;
        let deadline = Instant::now() + edge.timeout(timeout)?;
        let cluster = edge.map()?.cluster;
        let cursor = cursor.map(|cursor| cursor::read(Self::CURSORS, cluster, &prefix, cursor)).transpose()?;
        let (after, source) = cursor.unzip();
        let source = match source.filter(|_| T::SPACE == Space::Keys) {
            Some(Source::Point(_)) if consistency != Consistency::Stale => Source::Current,
            source => source.unwrap_or(Source::Current),
        };
        let query = Query { prefixes, after, limit, values: false, sizes: false, consistency, moment: None };
        Ok(Self {
            prefix,
            query,
            source,
            starts_snapshot: false,
            before_snapshot: None,
            deadline,
            content: PhantomData,
        })
    }

    /// Reads the requested page. A second call reads the same snapshot.
    pub(crate) async fn page<R: Router>(&mut self, edge: &Edge<R>) -> Result<Page<T>, Problem> {
        let map = edge.map()?;
        let mut member = Member { router: &*edge.router, room: edge.resources.memory.reserve(0)? };
        let (mut page, mut source) = match self.source {
            Source::Snapshot(snapshot) => (self.run_in(edge, snapshot, &map, &mut member).await?, self.source),
            _ => self.run_at_any_role(edge, &map, &mut member).await?,
        };
        let positions = self.before_snapshot.clone().unwrap_or_else(|| std::mem::take(&mut page.positions));
        if self.starts_snapshot && page.more && map.level >= UPDATED_LEVEL {
            page.items = Vec::new();
            member.shrink_to(0);
            let snapshot = snapshots::begin(edge, self.deadline.into()).await?;
            (page, source) = (self.run_in(edge, snapshot, &map, &mut member).await?, Source::Snapshot(snapshot));
            (self.source, self.starts_snapshot, self.before_snapshot) = (source, false, Some(positions.clone()));
        }
        let listing::Page { items, more, .. } = page;
        let last = items.last().filter(|_| more);
        let cursor = last.map(|(last, _)| cursor::write(Self::CURSORS, map.cluster, &self.prefix, last, source));
        let id = edge.resources.watches.id_of_listing(&*edge.router, &map, &positions).await;
        let scope = scope_of_listing(T::SPACE, &self.prefix, &self.query.prefixes);
        Ok(Page { items, cursor, id: format!("{}{scope}", String::from_utf8_lossy(&id)), room: member.room })
    }

    async fn run_in<R: Router>(
        &self,
        edge: &Edge<R>,
        snapshot: Snapshot,
        map: &Arc<Map>,
        host: &mut dyn Host,
    ) -> Result<listing::Page<T>, Problem> {
        let query =
            Query { moment: Some(snapshot.moment), consistency: Consistency::Linearizable, ..self.query.clone() };
        self.run(edge, query, Arc::clone(map), host).await.map_err(|error| match error {
            Error::Read(reply) if *reply == GONE => snapshots::ended(),
            error => Self::problem(edge, &error),
        })
    }

    /// Notes that the client gets this page, which determines the lifetime of its snapshot.
    pub(crate) fn note_page<R: Router>(&self, edge: &Edge<R>, page: &Page<T>) {
        if let Source::Snapshot(snapshot) = self.source {
            snapshots::note_page(edge, snapshot, self.before_snapshot.is_some(), page.cursor.is_none());
        }
    }

    /// Also returns the point that a stale listing has read at a standby.
    async fn run_at_any_role<R: Router>(
        &self,
        edge: &Edge<R>,
        map: &Arc<Map>,
        host: &mut dyn Host,
    ) -> Result<(listing::Page<T>, Source), Problem> {
        let is_stale = T::SPACE == Space::Keys && self.query.consistency == Consistency::Stale;
        let previous = if let Source::Point(point) = self.source { Some(point) } else { None };
        if previous.is_some() {
            edge.check_level(STANDBY_LEVEL, "the cursor of a standby").await?;
        }
        let (mut query, mut point) = (Query { moment: previous.or(self.query.moment), ..self.query.clone() }, previous);
        for _ in 0..=ATTEMPTS {
            match self.run(edge, query.clone(), Arc::clone(map), host).await {
                Ok(page) => return Ok((page, point.map_or(Source::Current, Source::Point))),
                Err(Error::Read(reply)) if *reply == GONE && previous.is_some() => return Err(point_ended()),
                Err(Error::Read(reply)) if is_stale && (*reply == STANDBY || *reply == GONE) => {}
                Err(error) => return Err(Self::problem(edge, &error)),
            }
            point = last_point(&*edge.router, self.time_left()).await.map_err(|reply| failure::of_key(&reply))?;
            (query.moment, query.consistency) = (point, Consistency::Linearizable);
            host.shrink_to(0);
        }
        Err(Self::problem(edge, &Error::TimedOut))
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
    }

    fn problem<R>(edge: &Edge<R>, error: &Error) -> Problem {
        match error {
            Error::Read(reply) if T::SPACE == Space::Keys => failure::of_key(reply),
            Error::Read(reply) => failure::of_lock(reply),
            Error::OutOfOrder(_) | Error::InvalidName(_) => Problem::new(Kind::Internal, error.to_string()),
            Error::NoMemory => edge.resources.memory.exhausted(),
            Error::TimedOut | Error::PrefixesTimedOut | Error::Contended => {
                Problem::temporary(Kind::TimedOut, error.to_string())
            }
        }
    }

    async fn run<R: Router>(
        &self,
        edge: &Edge<R>,
        query: Query,
        map: Arc<Map>,
        host: &mut dyn Host,
    ) -> Result<listing::Page<T>, Error> {
        let (resources, started) = (&edge.resources, BootInstant::now());
        let now = || time::Instant(0) + started.elapsed();
        let left = || self.time_left();
        let limits = Limits {
            max_page_bytes: resources.limits.max_page_bytes,
            max_value_bytes: resources.limits.max_value_bytes,
        };
        let listing = RefCell::new(Listing::new(query, limits, map, now(), now() + left()));
        let send = async |mut call: Call| {
            let permit = match call.reply_bytes {
                Some(bytes) => Some(timeout(left(), resources.replies.take(bytes)).await.map_err(|_| Error::TimedOut)?),
                None => None,
            };
            let (group, operation) = listing.borrow().request(now(), &mut call)?;
            Ok::<_, Error>((call, edge.router.submit(group, operation, left()).await, permit))
        };
        let mut open = FuturesUnordered::new();
        loop {
            let next = listing.borrow_mut().next(now(), host)?;
            match next {
                Next::Call(call) => open.push(send(call)),
                Next::Wait => {
                    let (call, reply, _permit) = open.next().await.expect("a listing waits only for open calls")?;
                    listing.borrow_mut().on_reply(now(), call, reply, host)?;
                }
                Next::CancelCalls => open.clear(),
                Next::Page(page) => return Ok(page),
            }
        }
    }
}

fn point_ended() -> Problem {
    let detail = "this standby no longer has the point of the first page; start again without a cursor, or list a moment from \
                  `POST /v1/moments`";
    Problem::new(Kind::MomentEnded, detail)
}
