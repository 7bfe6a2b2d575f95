//! Puts, watches and locks with the crate etcd-client. The arguments are a URL, a prefix for keys, and with https the folder of the credentials.

use std::error::Error;
use std::fs::read_to_string;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, LockOptions, TlsOptions};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, url, prefix, folder @ ..] = arguments.as_slice() else {
        return Err("the arguments are a URL and a prefix".into());
    };
    let (key, name) = (format!("{prefix}/key"), format!("{prefix}/lock"));
    let mut options = ConnectOptions::new();
    if let [folder] = folder {
        let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(read_to_string(format!("{folder}/ca.crt"))?));
        options = options.with_tls(tls).with_user("programs", read_to_string(format!("{folder}/token"))?.trim());
    }
    let mut client = Client::connect([url], Some(options)).await?;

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
