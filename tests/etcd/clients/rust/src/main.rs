//! Puts, watches and locks with the crate etcd-client. The arguments are a URL and a prefix for keys.

use std::error::Error;
use std::time::Duration;

use etcd_client::{Client, LockOptions};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, url, prefix] = arguments.as_slice() else { return Err("the arguments are a URL and a prefix".into()) };
    let (key, name) = (format!("{prefix}/key"), format!("{prefix}/lock"));
    let mut client = Client::connect([url], None).await?;

    let mut watch = client.watch(&*key, None).await?;
    assert!(watch.message().await?.ok_or("the watch has ended")?.created());
    client.put(&*key, "one", None).await?;
    println!("get={}", client.get(&*key, None).await?.kvs()[0].value_str()?);
    let changes = watch.message().await?.ok_or("the watch has ended")?;
    println!("watch={}", changes.events()[0].kv().ok_or("the event has no key")?.value_str()?);

    let first = LockOptions::new().with_lease(client.lease_grant(60, None).await?.id());
    let second = LockOptions::new().with_lease(client.lease_grant(60, None).await?.id());
    let held = client.lock(&*name, Some(first)).await?;
    let mut other = client.clone();
    let mut waiting = Box::pin(other.lock(name, Some(second)));
    println!("excluded={}", tokio::time::timeout(Duration::from_secs(1), &mut waiting).await.is_err());
    client.unlock(held.key()).await?;
    println!("acquired={}", waiting.await?.key() != held.key());
    Ok(())
}
