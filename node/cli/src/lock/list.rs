//! `annulus locks`: lists locks with their holders and waiters.

use annulus_client::lock::Scan;
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::locks::Locks;
use annulus_insight::keyspace_locks;

use crate::insight::Members;

/// Lists locks.
pub(crate) async fn list(arguments: Locks<Connect>) -> Result<(), Failure> {
    if let Some(keyspace) = &arguments.keyspace {
        return keyspace_locks(&Members::new(&arguments.store)?, keyspace, &arguments).await;
    }
    let mut pages = arguments.store.client()?.lock_pages(Scan { prefix: arguments.prefix().into(), ..Scan::default() });
    arguments.print(async || Ok(pages.next().await?)).await
}
