//! Reads the identity of another node with `GET /admin/v1/status`. Size and time are limited, because any program may
//! listen at that address.

use std::time::Duration;

use annulus_access::MemberSecurity;
use annulus_api::admin;
use annulus_api::fault::FaultCause;
use annulus_api::route::Route;
use annulus_core::id::{ClusterId, MemberId};
use annulus_core::map::Member;
use annulus_http::Kind;
use annulus_tls::MemberTls;
use bytes::Bytes;
use http::{Method, StatusCode};

use super::call::Call;
use crate::router::Identified;

/// Timeout of the whole request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the response head, and of its body.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
const PATH: &str = Route::AdminStatus.path();

type Status = admin::Status<MemberSecurity>;

/// Returns the identity that the node at this `host:port` reports.
pub(crate) async fn fetch(
    tls: Option<&MemberTls>,
    admin_address: &str,
    timeout: Duration,
) -> Result<Identified, String> {
    read(status(tls, admin_address, timeout).await?)
}

/// The security state of a member, read over mutual TLS.
pub(crate) async fn security(tls: &MemberTls, member: &Member) -> Result<MemberSecurity, String> {
    let status = status(Some(tls), &member.admin_address, TIMEOUT).await?;
    let is_expected = status.id == member.id.to_string();
    status.security.filter(|_| is_expected).ok_or_else(|| "another member has its address".to_owned())
}

/// Returns the id of the node at a member's address, if that has set the member's damaged volume aside and waits to replace it.
pub(crate) async fn successor(tls: Option<&MemberTls>, member: &Member) -> Option<MemberId> {
    let status = status(tls, &member.admin_address, TIMEOUT).await.ok()?;
    let rejoins = status.integrity?.quarantine?.rejoins && status.cluster.is_none() && status.name == member.name;
    status.id.parse().ok().filter(|id| rejoins && *id != member.id)
}

/// Returns whether a member is about to set its volume aside because of lost writes, or `None` if no majority can count on it.
pub(crate) async fn yields(tls: Option<&MemberTls>, member: &Member) -> Option<bool> {
    let status = status(tls, &member.admin_address, TIMEOUT).await.ok()?;
    yields_if_working(&status).filter(|_| status.id == member.id.to_string())
}

fn yields_if_working(status: &Status) -> Option<bool> {
    let integrity = status.integrity.as_ref()?;
    // A member with a diverged replica may never become ready.
    let diverged = integrity.lost_writes.as_ref().filter(|lost| lost.folder.is_none());
    let has_hung_disk = status.faults.iter().any(|fault| fault.cause == FaultCause::HungDisk.name());
    let works = (status.ready || diverged.is_some()) && integrity.damaged == 0 && !has_hung_disk;
    works.then(|| diverged.is_some_and(|lost| lost.yields))
}

async fn status(tls: Option<&MemberTls>, admin_address: &str, timeout: Duration) -> Result<Status, String> {
    let call =
        Call { method: Method::GET, path: PATH, body: Bytes::new(), timeout, max_response_bytes: MAX_RESPONSE_BYTES };
    match call.send(tls, admin_address).await? {
        (StatusCode::OK, body) => serde_json::from_slice(&body)
            .map_err(|error| format!("its response is not the status of a member: {error}")),
        (StatusCode::BAD_REQUEST, body) if String::from_utf8_lossy(&body).contains(Kind::TlsRequired.slug()) => {
            Err("it requires TLS, which this store does not use; its --clients and --tls-members must match the store"
                .to_owned())
        }
        (status, _) => Err(format!("it responds to `GET {PATH}` with {status}")),
    }
}

fn read(status: Status) -> Result<Identified, String> {
    let id: MemberId = status.id.parse().map_err(|error| format!("its status names no member: {error}"))?;
    let cluster: Option<Result<ClusterId, _>> = status.cluster.map(|cluster| cluster.parse());
    let cluster = cluster.transpose().map_err(|error| format!("its status names no cluster: {error}"))?;
    Ok(Identified {
        id,
        name: status.name,
        zone: status.zone,
        cluster,
        epoch: status.epoch,
        peer_address: status.peer_address,
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Runs `fetch` against a server that sends these bytes. With `None`, the server never responds.
    fn fetch_from(response: Option<Vec<u8>>) -> Result<Identified, String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let timeout = Duration::from_millis(if response.is_some() { 10_000 } else { 50 });
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = [0; 1024];
                let read = stream.read(&mut head).await.unwrap();
                assert!(head[..read].starts_with(b"GET /admin/v1/status HTTP/1.1\r\n"));
                match response {
                    // The client may disconnect before the end.
                    Some(response) => drop(stream.write_all(&response).await),
                    None => drop(stream.read(&mut head).await),
                }
            };
            let (result, ()) = tokio::join!(fetch(None, &address, timeout), serve);
            result
        })
    }

    fn ok(body: &str) -> Option<Vec<u8>> {
        Some(format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes())
    }

    #[test]
    fn the_identity_is_parsed_and_unknown_fields_are_ignored() {
        let fresh = r#"{"id":"0000000000000004","name":"node-4","zone":"b","cluster":null,"more":[1]}"#;
        let expected = Identified {
            id: MemberId::new(4).unwrap(),
            name: "node-4".to_owned(),
            zone: "b".to_owned(),
            cluster: None,
            epoch: 0,
            peer_address: None,
        };
        assert_eq!(fetch_from(ok(fresh)), Ok(expected.clone()));
        let taken = fresh.replace("null", "\"07070707-0707-0707-0707-070707070707\"");
        assert_eq!(fetch_from(ok(&taken)), Ok(Identified { cluster: Some(ClusterId([7; 16])), ..expected }));
    }

    #[test]
    fn each_invalid_response_has_its_own_error() {
        let endless = b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n".iter().copied();
        for (response, expected) in [
            (None, "did not respond within 50ms"),
            (Some(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n".to_vec()), "with 404 Not Found"),
            (Some(b"SSH-2.0-OpenSSH\r\n".to_vec()), "HTTP request failed"),
            (Some(Vec::new()), "HTTP request failed"),
            (Some(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n{".to_vec()), "HTTP request failed"),
            (Some(endless.chain(vec![b' '; 200_000]).collect()), "length limit exceeded"),
            (ok("<html>"), "not the status of a member"),
            (ok(r#"{"id":"4","name":"","zone":"","cluster":null}"#), "`4` is not a member id"),
            (ok(r#"{"id":"0000000000000004","name":"","zone":"","cluster":"x"}"#), "is not a cluster id"),
        ] {
            let message = fetch_from(response).unwrap_err();
            assert!(message.contains(expected), "{message}\n{expected}");
        }
    }

    #[test]
    fn unreachable_and_invalid_addresses_are_errors() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        for (address, expected) in [("127.0.0.1:1", "can't be reached"), ("a\nb:1", "not `host:port`")] {
            let message = runtime.block_on(fetch(None, address, TIMEOUT)).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn no_volume_is_set_aside_while_another_member_hangs_lags_or_is_damaged() {
        use serde_json::{Value, json};
        let result = |ready: bool, damaged: u32, lost_writes: &Value, faults: &[Value]| {
            let integrity = json!({"damaged": damaged, "damage": [], "disputed": [], "lost_writes": lost_writes});
            let status = json!({"id": "", "name": "", "ready": ready, "integrity": integrity, "faults": faults});
            yields_if_working(&serde_json::from_value(status).unwrap())
        };
        let (none, diverged) = (Value::Null, json!({"reason": "", "yields": true}));
        let hung = json!({"member": "0000000000000001", "name": "", "cause": "hung_disk", "message": ""});
        assert_eq!([result(true, 0, &none, &[]), result(false, 0, &diverged, &[])], [Some(false), Some(true)]);
        let failed = [result(false, 0, &none, &[]), result(true, 1, &none, &[]), result(false, 0, &diverged, &[hung])];
        assert_eq!(failed, [None; 3]);
    }
}
