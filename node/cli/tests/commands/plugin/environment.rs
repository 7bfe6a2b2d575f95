//! Compatibility with kubectl's environment and kubeconfigs: proxies, token files, multiple files, exec plugins.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{Fake, with_stores};

/// Requests that a test proxy has received.
type Received = Arc<Mutex<Vec<String>>>;

/// Starts a proxy that connects every client to `server`, regardless of the requested address. With `None`, it rejects
/// all clients.
async fn proxy(server: Option<SocketAddr>) -> (SocketAddr, Received) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let received = Received::default();
    let kept = Arc::clone(&received);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, server, Arc::clone(&kept)));
        }
    });
    (address, received)
}

/// Serves one client that speaks HTTP or SOCKS 5.
async fn relay(client: TcpStream, server: Option<SocketAddr>, received: Received) -> std::io::Result<()> {
    let mut client = BufReader::new(client);
    let is_socks = client.fill_buf().await?.first() == Some(&5);
    let accepted: &[u8] = if is_socks {
        let mut greeting = [0; 2];
        client.read_exact(&mut greeting).await?;
        client.read_exact(&mut vec![0; greeting[1].into()]).await?;
        client.write_all(&[5, 0]).await?;
        // Version, command, reserved, a name, and its length.
        let mut head = [0; 5];
        client.read_exact(&mut head).await?;
        let mut name = vec![0; usize::from(head[4]) + 2];
        client.read_exact(&mut name).await?;
        let host = String::from_utf8_lossy(&name[..name.len() - 2]).into_owned();
        received.lock().unwrap().push(format!("socks {host}"));
        &[5, 0, 0, 1, 127, 0, 0, 1, 0, 80]
    } else {
        loop {
            let mut line = String::new();
            client.read_line(&mut line).await?;
            match line.trim_end() {
                "" => break,
                line if line.starts_with("CONNECT") || line.to_lowercase().starts_with("proxy-authorization") => {
                    received.lock().unwrap().push(line.to_owned());
                }
                _ => {}
            }
        }
        b"HTTP/1.1 200 OK\r\n\r\n"
    };
    let Some(server) = server else {
        return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await;
    };
    client.write_all(accepted).await?;
    copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await.map(drop)
}

/// Writes a kubeconfig with this server, and more fields of the cluster and of the user.
fn write_kubeconfig(fake: &Fake, server: &str, cluster: &str, user: &str) {
    let text = format!(
        "clusters: [{{name: c, cluster: {{server: '{server}'{cluster}}}}}]\nusers: [{{name: u, user: {{{user}}}}}]\n\
         contexts: [{{name: here, context: {{cluster: c, user: u, namespace: shop}}}}]\ncurrent-context: here\n"
    );
    std::fs::write(fake.path().join("config"), text).unwrap();
}

#[tokio::test]
async fn the_proxies_of_the_environment_and_of_the_kubeconfig_are_used() {
    let fake = Fake::start(&with_stores(&["demo"])).await;
    let (address, received) = proxy(Some(fake.address)).await;
    let take = || std::mem::take(&mut *received.lock().unwrap());
    write_kubeconfig(&fake, "http://api.invalid:6443", "", "");
    let url = format!("http://user:p%40ss@{address}");
    let (code, shown, stderr) = fake.run_in(&[("HTTP_PROXY", &url)], &["status"]).await;
    assert!(code == 0 && shown.starts_with("shop/demo"), "{code} {stderr}");
    let requests = take();
    assert!(
        requests[0].starts_with("CONNECT api.invalid:6443") && requests[1].ends_with("dXNlcjpwQHNz"),
        "{requests:?}"
    );

    for (scheme, request) in [("http", "CONNECT api.invalid:6443 HTTP/1.1"), ("socks5", "socks api.invalid")] {
        write_kubeconfig(&fake, "http://api.invalid:6443", &format!(", proxy-url: '{scheme}://{address}'"), "");
        let (code, _, stderr) = fake.run_in(&[("NO_PROXY", "*")], &["status"]).await;
        assert!(code == 0 && take()[0] == request, "{code} {stderr}");
    }
}

#[tokio::test]
async fn https_proxy_applies_only_to_remote_tls_servers() {
    let fake = Fake::start(&with_stores(&["demo"])).await;
    let (address, received) = proxy(None).await;
    write_kubeconfig(&fake, "https://api.invalid:6443", "", "");
    let proxy = format!("http://{address}");
    let (code, _, stderr) = fake.run_in(&[("HTTPS_PROXY", &proxy)], &["status"]).await;
    assert!(code == 4 && received.lock().unwrap().len() == 1, "{code} {stderr}");
    // A cluster on this machine is reached without the proxy.
    write_kubeconfig(&fake, &format!("http://{}", fake.address), "", "");
    let (code, _, stderr) = fake.run_in(&[("HTTP_PROXY", &proxy)], &["status"]).await;
    assert!(code == 0 && received.lock().unwrap().len() == 1, "{code} {stderr}");
}

#[tokio::test]
async fn a_token_file_may_end_with_a_line_break() {
    let fake = Fake::start(&with_stores(&["demo"])).await;
    std::fs::write(fake.path().join("token"), "abc\n").unwrap();
    write_kubeconfig(&fake, &format!("http://{}", fake.address), "", "tokenFile: token");
    let (code, _, stderr) = fake.run(&["status"]).await;
    assert_eq!((code, fake.credentials().as_str()), (0, "Bearer abc"), "{stderr}");
    std::fs::remove_file(fake.path().join("token")).unwrap();
    let (code, _, stderr) = fake.run(&["status"]).await;
    assert!(
        code == 2 && stderr.contains("the token file") && stderr.contains("/token can't be read"),
        "{code} {stderr}"
    );
}

#[tokio::test]
async fn missing_files_of_kubeconfig_are_skipped_unless_all_are_missing() {
    let fake = Fake::start(&with_stores(&["demo"])).await;
    let config = fake.path().join("config").display().to_string();
    for files in [format!("{config}:/nowhere/second"), format!("/nowhere/first:{config}")] {
        let (code, _, stderr) = fake.run_in(&[("KUBECONFIG", &files)], &["status"]).await;
        assert_eq!((code, stderr.as_str()), (0, ""), "{files}");
    }
    let (code, _, stderr) = fake.run_in(&[("KUBECONFIG", "/nowhere/first:/nowhere/second")], &["status"]).await;
    assert!(code == 2 && stderr.contains("there is no kubeconfig") && stderr.contains("/nowhere/first"), "{stderr}");
}

#[tokio::test]
async fn a_plugin_of_the_kubeconfig_supplies_credentials() {
    let fake = Fake::start(&with_stores(&["demo"])).await;
    let plugin = fake.path().join("login");
    let script = "#!/bin/sh\necho '{\"apiVersion\": \"client.authentication.k8s.io/v1\", \"kind\": \"ExecCredential\",\
                  \"status\": {\"token\": \"'$TOKEN'\"}}'\n";
    std::fs::write(&plugin, script).unwrap();
    std::fs::set_permissions(&plugin, std::fs::Permissions::from_mode(0o755)).unwrap();
    let exec = |command: &str| {
        format!(
            "exec: {{apiVersion: client.authentication.k8s.io/v1, command: {command}, env: [{{name: TOKEN, value: xyz}}], \
             interactiveMode: Never, installHint: 'Install login.'}}"
        )
    };
    let server = format!("http://{}", fake.address);
    write_kubeconfig(&fake, &server, "", &exec("./login"));
    let (code, _, stderr) = fake.run(&["status"]).await;
    assert_eq!((code, fake.credentials().as_str()), (0, "Bearer xyz"), "{stderr}");
    write_kubeconfig(&fake, &server, "", &exec("not-installed-login"));
    let (code, _, stderr) = fake.run(&["status"]).await;
    assert!(code == 2 && stderr.contains("`not-installed-login`. Install login."), "{code} {stderr}");
}
