//! Exchanges vitals on short connections, while a read from the disk blocks the thread of the links. Without them, the other members
//! could not distinguish a hung disk from a lost machine.
//!
//! ```text
//!  blocked member ── Hello, Vitals ──▶ accept
//!                 ◀───── Vitals ────── and close
//! ```

use std::sync::Arc;
use std::time::Duration;

use annulus_core::frame::{FrameWriter, Hello, Item};
use annulus_core::health::Path;
use annulus_core::id::MemberId;
use annulus_core::map::Map;
use annulus_net::names;
use bytes::BytesMut;
use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::accept::{LinkError, MAX_HELLO_BYTES, read_frame};
use super::{Addresses, send};
use crate::runtime::{Clock, Shared};
use crate::security::{Security, handshake};

const PAUSE: Duration = Duration::from_millis(250);
/// Time for one exchange. The vitals of the other members must not expire while one of them does not respond.
const TIMEOUT: Duration = Duration::from_millis(750);

/// The connecting side. It needs its own thread.
pub struct VitalsExchange {
    pub shared: Arc<Shared>,
    pub addresses: Addresses,
    pub security: Arc<Security>,
    pub clock: Clock,
}

impl VitalsExchange {
    /// Runs for the life of the process.
    pub async fn run(self) {
        loop {
            sleep(PAUSE).await;
            let Some(map) = self.shared.map().filter(|_| !self.shared.is_clone()) else { continue };
            let members = self.shared.health.monitor().blocked_links(self.clock.now(), &map);
            let exchange = async |member| {
                let result = timeout(TIMEOUT, self.exchange(&map, member)).await;
                tracing::debug!(peer = %member, ?result, "sent vitals without the link");
            };
            join_all(members.into_iter().map(exchange)).await;
        }
    }

    async fn exchange(&self, map: &Map, to: MemberId) -> Result<(), LinkError> {
        let Some(address) = self.addresses.link(to) else { return Ok(()) };
        let stream = TcpStream::connect(&*names::resolve(&address, TIMEOUT).await?).await?;
        let mut stream = handshake::connect(self.security.link_tls(map.level), stream).await?;
        let mut frame = FrameWriter::with_level();
        frame.push(&Item::Hello(Hello { cluster: map.cluster, from: self.shared.member, to, epoch: map.epoch }));
        frame.push(&Item::Vitals(Box::new(self.shared.health.monitor().vitals().clone())));
        send(&mut stream, &frame.finish()).await?;
        if let Some(Item::Vitals(vitals)) = read_frame(&mut stream, &mut BytesMut::new(), MAX_HELLO_BYTES).await?.pop()
        {
            self.shared.health.monitor().receive(self.clock.now(), to, Path::Direct, *vitals);
        }
        Ok(())
    }
}
