//! Startup, shutdown and startup errors of `annulus dev`.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use annulus_harness::{Dev, Http, Load, alone, print_note, until};

/// Time limit for shutdown after Ctrl-C.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The target is two seconds. The asserted bound is higher, to allow for busy machines.
#[tokio::test]
async fn the_first_write_succeeds_soon_after_startup() {
    let _turn = alone().await;
    let mut dev = Dev::new().await;
    let (http, began) = (Http::default(), Instant::now());
    dev.start();
    until("the first write is acknowledged", Duration::from_secs(10), async || {
        http.put(&dev.address(0), "first", "value").await.ok().filter(|response| response.status == 201)
    })
    .await;
    print_note(format!(
        "from the start of dev to the first acknowledged write: {:.2} s",
        began.elapsed().as_secs_f64()
    ));
    dev.until_ready().await;
}

#[tokio::test]
async fn dev_json_lists_members_and_addresses() {
    let dev = Dev::ready().await;
    let members = dev.members();
    assert_eq!(members.len(), 3);
    for (index, member) in (0_u16..).zip(&members) {
        let address = |offset: u16| format!("127.0.0.1:{}", dev.client_port() + offset + index);
        assert_eq!(member.name, format!("node-{}", index + 1));
        assert!(member.id.len() == 16 && u64::from_str_radix(&member.id, 16).is_ok(), "{}", member.id);
        assert!(member.pid.is_some());
        let addresses = [&member.client_address, &member.admin_address, &member.peer_address];
        assert_eq!(addresses, [&address(0), &address(100), &address(200)]);
        assert!(member.data.starts_with(dev.data()) && member.data.join("identity").exists());
        let status = Http::default().get(&member.admin_address, "/admin/v1/status").await.expect("a response").json();
        assert_eq!((status["id"].as_str(), status["name"].as_str()), (Some(&*member.id), Some(&*member.name)));
    }
    let output = dev.output();
    assert!(output.contains("Annulus is up") && output.contains("curl -X PUT"), "{output}");
}

#[tokio::test]
async fn ctrl_c_stops_all_processes_and_keeps_all_keys() {
    let mut dev = Dev::ready().await;
    let load = Load::begin(&dev);
    load.until_progress(200).await;
    let began = Instant::now();
    let ended = dev.interrupt(STOP_TIMEOUT).await;
    assert!(ended.success(), "{ended}: {}", dev.output());
    assert!(!dev.data().join("dev.json").exists(), "dev.json must be removed on exit");
    print_note(format!("from Ctrl-C under load to the end of all processes: {:.2} s", began.elapsed().as_secs_f64()));
    dev.start();
    dev.until_ready().await;
    load.until_progress(100).await;
    assert_eq!(load.end().await.violations(), []);
}

#[tokio::test]
async fn a_start_succeeds_after_one_that_has_failed() {
    let mut dev = Dev::new().await;
    let listener = TcpListener::bind(dev.address(0)).expect("the port is free");
    dev.start();
    let port = dev.client_port().to_string();
    until("dev reports the used port", STOP_TIMEOUT, async || dev.output().contains(&port).then_some(())).await;
    dev.kill_dev();
    drop(listener);
    dev.start();
    dev.until_ready().await;
    assert_eq!(dev.output().matches("Annulus is up").count(), 1);
}

#[tokio::test]
async fn a_second_dev_on_the_same_directory_is_rejected() {
    let mut dev = Dev::ready().await;
    let (status, output) = dev.start_another().await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("another `annulus dev` (process ") && output.contains("Stop it, or"), "{output}");
    dev.until_ready().await;
}

#[tokio::test]
async fn the_error_for_a_used_port_names_the_port() {
    let dev = Dev::new().await;
    let taken = dev.client_port() + 101;
    let _listener = TcpListener::bind(("127.0.0.1", taken)).expect("the port was free");
    let (status, output) = dev.start_another().await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains(&format!("127.0.0.1:{taken}, the admin port of node-2")), "{output}");
}
