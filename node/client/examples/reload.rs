//! Keeps a copy of a configuration, and prints it after each change. Change it with `annulus put config/colour green`.
//!
//! ```sh
//! cargo run --example reload -- 127.0.0.1:7070
//! ```

use std::collections::BTreeMap;

use annulus_client::watch::Kind;
use annulus_client::{Client, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::builder(std::env::args().skip(1)).build()?;
    let mut watch = client.watch().prefix("config/").values(true).current(true).start().await?;
    let mut settings = BTreeMap::new();
    // During a reset, the copy is incomplete and must not be used.
    let mut is_complete = false;
    loop {
        match watch.next().await?.kind {
            Kind::Reset { .. } => (settings, is_complete) = (BTreeMap::new(), false),
            Kind::Put(entry) => drop(settings.insert(entry.key, entry.value.unwrap_or_default())),
            Kind::Delete { key, .. } => drop(settings.remove(&key)),
            Kind::Progress if !is_complete => is_complete = true,
            _ => continue,
        }
        if is_complete {
            println!("configuration: {settings:?}");
        }
    }
}
