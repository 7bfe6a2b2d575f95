//! Watches over plain HTTP.

use annulus_harness::{Dev, Events};

#[tokio::test]
async fn a_watch_continues_at_another_member() {
    let dev = Dev::ready().await;
    let mut events = Events::open(&dev.address(0), "prefix=config/", None).await;
    // The first event shows that the watch has started.
    events.next().await;
    dev.shell().run("put other 0", 0);
    dev.shell().run("put config/a 1", 0);
    let put = events.change().await;
    assert_eq!((&*put.name, put.text("key")), ("put", "config/a"));
    drop(events);

    dev.shell().run("delete config/a", 0);
    let delete = Events::open(&dev.address(1), "prefix=config/", Some(&put.id)).await.change().await;
    assert_eq!((&*delete.name, delete.text("key")), ("delete", "config/a"));
}
