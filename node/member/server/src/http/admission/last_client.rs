//! The description of a connection's client, which its samples for `top` share.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;

use annulus_api::activity::Client;

const MAX_AGENT_BYTES: usize = 64;

/// The client of the last request that needed one. All requests must have the same source.
#[derive(Debug, Default)]
pub(crate) struct LastClient(RefCell<Option<Arc<Client>>>);

impl LastClient {
    /// Allocates only if the subject or the agent has changed, as on the connection of a proxy.
    pub(super) fn get(&self, subject: Option<&str>, source: Option<SocketAddr>, agent: Option<&[u8]>) -> Arc<Client> {
        let agent = agent.map(|agent| &agent[..agent.len().min(MAX_AGENT_BYTES)]);
        let mut last = self.0.borrow_mut();
        last.take_if(|last| last.subject.as_deref() != subject || last.agent.as_deref().map(str::as_bytes) != agent);
        Arc::clone(last.get_or_insert_with(|| {
            Arc::new(Client {
                subject: subject.map(str::to_owned),
                address: source.map(|source| source.ip().to_canonical().to_string()),
                agent: agent.map(|agent| String::from_utf8_lossy(agent).into_owned()),
            })
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_reused_until_its_subject_or_agent_changes() {
        let last = LastClient::default();
        let get = |subject, agent: &str| last.get(Some(subject), None, Some(agent.as_bytes()));
        assert!(Arc::ptr_eq(&get("alice", "app"), &get("alice", "app")));
        assert_eq!(get("bob", "app").subject.as_deref(), Some("bob"));
        assert_eq!(get("bob", "job").agent.as_deref(), Some("job"));
        assert_eq!(*last.get(None, None, None), Client::default());
    }
}
