//! Startup of a dev store: identifies the processes, bootstraps the store and waits for readiness.

use std::future::Future;
use std::time::Duration;

use annulus_client::admin::{Admin, Plan};
use annulus_client::node::{Bootstrap, MemberSpec, Nodes, Status};
use annulus_client::{Client, ClusterId, Error};
use annulus_command::exit::Failure;
use rand::Rng;
use tokio::time::{Instant, sleep};

use crate::folder::{Folder, Store};
use crate::layout::{Layout, Place, Shape};
use crate::target::spec;

/// Interval at which a starting member is polled.
const POLL: Duration = Duration::from_millis(10);
/// Timeout of the whole startup.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of one plan request, which is then retried.
const PLAN_DEADLINE: Duration = Duration::from_secs(2);
/// Maximum wait for the format level of a new store. Members of the first release never set one.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

/// A startup in progress.
#[derive(Debug)]
pub(crate) struct Start<'a> {
    layout: &'a Layout,
    folder: &'a Folder,
    /// All running members.
    places: &'a [Place],
    /// Used only for a new store.
    shape: Shape,
    nodes: Nodes,
    admin: Admin,
    deadline: Instant,
}

impl<'a> Start<'a> {
    pub(crate) fn new(
        client: &Client,
        layout: &'a Layout,
        folder: &'a Folder,
        places: &'a [Place],
        shape: Shape,
    ) -> Self {
        let admin = client.admin_at(places.iter().map(|member| member.admin_address.as_str()));
        let admin = admin.expect("generated addresses are valid").with_deadline(PLAN_DEADLINE);
        Self { layout, folder, places, shape, nodes: client.nodes(), admin, deadline: Instant::now() + START_TIMEOUT }
    }

    /// Waits for the status of every process, and checks it against `store.json`.
    pub(crate) async fn identify(&self, store: Option<&Store>) -> Result<Vec<Status>, Failure> {
        let mut members = Vec::new();
        for place in self.places {
            let status = self.retry(place, "respond on its admin port", || self.status(place)).await?;
            self.check_cluster(place, &status, store)?;
            members.push(status);
        }
        let Some(store) = store else { return Ok(members) };
        // An empty volume has a new id. It can replace the old member only if other members still have the store.
        let orphaned = members.iter().all(|member| member.cluster.is_none());
        for (place, status) in self.places.iter().zip(&members) {
            let known = store.member(place.number).filter(|known| known.id != status.id.to_string());
            if let Some(known) = known.filter(|_| orphaned || status.cluster.is_some()) {
                return Err(Failure::Refused(format!(
                    "the data of {} in `{}` belongs to member {}, but this store was created with member {}.\n  Restore its \
                     original data, or create a new store with a different --data.",
                    place.name,
                    place.data.display(),
                    status.id,
                    known.id
                )));
            }
        }
        Ok(members)
    }

    /// Creates a store from the members.
    pub(crate) async fn create(&self, members: &[Status]) -> Result<Store, Failure> {
        let store = Store::new(self.layout.client_port, self.layout.zones.clone(), self.compose(members));
        // Save before sending, so that the next start sends an identical request if this process is killed.
        self.folder.write_store(&store)?;
        self.bootstrap(&self.places[0], &store).await?;
        Ok(store)
    }

    /// Repeats an interrupted bootstrap if a member has missed it. Members that already have it are unaffected.
    pub(crate) async fn bootstrap_again(&self, store: &Store, members: &[Status]) -> Result<(), Failure> {
        let first = |id: &str| store.bootstrap.members.iter().any(|member| member.id == id);
        let mut founders =
            self.places.iter().zip(members).filter(|(_, status)| first(&status.id.to_string())).peekable();
        let Some((place, _)) = founders.peek() else { return Ok(()) };
        let place = *place;
        let unchanged = store.leaving.is_empty() && store.members.iter().all(|member| first(&member.id));
        let was_missed = founders.any(|(_, status)| status.cluster.is_none());
        if unchanged && was_missed { self.bootstrap(place, store).await } else { Ok(()) }
    }

    async fn bootstrap(&self, place: &Place, store: &Store) -> Result<(), Failure> {
        self.retry(place, "accept the bootstrap", || self.send(place, &store.bootstrap)).await
    }

    /// Fetches the plan. Returns `None` if the members run a release without plans.
    pub(crate) async fn plan(&self) -> Result<Option<Plan>, Failure> {
        let fetch = async || match self.admin.plan().await {
            Ok(plan) => Ok(Some(Some(plan))),
            Err(Error::Refused(problem)) if problem.status == 404 => Ok(Some(None)),
            Err(error) => Err(error),
        };
        self.retry(&self.places[0], "return the plan", fetch).await
    }

    /// Waits until the members are ready. Returns the errors of those that timed out, or fails if all did.
    pub(crate) async fn ready(&self, places: &[Place]) -> Result<Vec<Failure>, Failure> {
        let mut late = Vec::new();
        for place in places {
            match self.retry(place, "become ready", || self.is_ready(place)).await {
                Ok(()) => {}
                Err(failure @ Failure::Unavailable(_)) => late.push(failure),
                Err(failure) => return Err(failure),
            }
        }
        if late.len() < places.len() || places.is_empty() { Ok(late) } else { Err(late.swap_remove(0)) }
    }

    /// Waits until each member of a new store has the second map, which sets the format level. If a member is killed before
    /// that, watches and other new features are unavailable until it returns.
    pub(crate) async fn format_level(&self) {
        let deadline = Instant::now() + LEVEL_TIMEOUT;
        for place in self.places {
            while Instant::now() < deadline && matches!(self.status(place).await, Ok(Some(Status { epoch: ..2, .. }))) {
                sleep(POLL).await;
            }
        }
    }

    fn compose(&self, members: &[Status]) -> Bootstrap {
        let member = |(place, status): (&Place, &Status)| -> MemberSpec { spec(place, status.id.to_string(), 100) };
        Bootstrap {
            cluster: new_cluster().to_string(),
            partitions: self.shape.partitions,
            replication_factor: self.shape.replication_factor,
            members: self.places.iter().zip(members).map(member).collect(),
        }
    }

    /// Rejects a process that is not the expected member, or that belongs to another store.
    fn check_cluster(&self, place: &Place, status: &Status, store: Option<&Store>) -> Result<(), Failure> {
        let data = place.data.display();
        if status.name != place.name {
            let (address, name) = (&place.admin_address, &status.name);
            return Err(Failure::Refused(format!("{address} belongs to the node `{name}`, not to {}", place.name)));
        }
        let cluster = store.map(|store| store.bootstrap.cluster.as_str());
        let belongs = status.cluster.map(|cluster| cluster.to_string());
        match (belongs, cluster) {
            (Some(belongs), None) => Err(Failure::Refused(format!(
                "the data of {} in `{data}` belongs to cluster {belongs}, but `store.json` is missing in `{}`.\n  Restore the \
                 file, or create a new store with a different --data.",
                place.name,
                self.folder.root().display()
            ))),
            (Some(belongs), Some(cluster)) if belongs != cluster => Err(Failure::Refused(format!(
                "the data of {} in `{data}` belongs to cluster {belongs}, but the store here is cluster {cluster}.",
                place.name
            ))),
            _ => Ok(()),
        }
    }

    async fn status(&self, place: &Place) -> Result<Option<Status>, Error> {
        self.nodes.status(&place.admin_address).await.map(Some)
    }

    async fn send(&self, place: &Place, bootstrap: &Bootstrap) -> Result<Option<()>, Error> {
        self.nodes.bootstrap(&place.admin_address, bootstrap).await.map(Some)
    }

    async fn is_ready(&self, place: &Place) -> Result<Option<()>, Error> {
        Ok(self.nodes.ready(&place.client_address).await?.then_some(()))
    }

    /// Retries `attempt` until it returns a value or the deadline passes. Errors other than `Unavailable` are fatal.
    async fn retry<T, F: Future<Output = Result<Option<T>, Error>>>(
        &self,
        place: &Place,
        what: &str,
        attempt: impl Fn() -> F,
    ) -> Result<T, Failure> {
        loop {
            let reason = match attempt().await {
                Ok(Some(value)) => return Ok(value),
                Ok(None) => format!("see http://{}/readyz for the reason", place.client_address),
                Err(error @ Error::Unavailable { .. }) => error.to_string(),
                Err(error) => return Err(Failure::Refused(format!("{} did not {what}: {error}", place.name))),
            };
            if Instant::now() >= self.deadline {
                let (name, log) = (&place.name, place.log.display());
                let seconds = START_TIMEOUT.as_secs();
                return Err(Failure::Unavailable(format!(
                    "{name} did not {what} within {seconds} s: {reason}. Its log is `{log}`"
                )));
            }
            sleep(POLL).await;
        }
    }
}

/// A new random cluster id, a UUID of version 4.
fn new_cluster() -> ClusterId {
    let mut bytes = [0; 16];
    rand::rng().fill_bytes(&mut bytes);
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    ClusterId(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_id_is_a_random_uuid() {
        let text = new_cluster().to_string();
        assert_eq!(text.as_bytes()[14], b'4', "{text}");
        assert!(matches!(text.as_bytes()[19], b'8' | b'9' | b'a' | b'b'), "{text}");
        assert_ne!(new_cluster(), new_cluster());
    }
}
