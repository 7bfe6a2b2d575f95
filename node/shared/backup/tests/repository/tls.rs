//! HTTPS, with and without root certificates of the system.

use std::sync::Arc;
use std::time::Duration;

use annulus_backup::{Error, Location, Repository};
use annulus_test_s3::Server;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

const TEST: &str = "tls::https_trusts_the_certificates_of_the_system_and_works_without_them";
/// Is set in the child process, to the location as JSON.
const LOCATION: &str = "ANNULUS_TEST_LOCATION";

/// Starts a TLS proxy for the server. Returns its location and its certificate.
async fn start_proxy(server: &Server, is_ca: rcgen::IsCa) -> (Location, String) {
    let (mut parameters, signing_key) =
        (rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap(), rcgen::KeyPair::generate().unwrap());
    parameters.is_ca = is_ca;
    let identity = rcgen::CertifiedKey { cert: parameters.self_signed(&signing_key).unwrap(), signing_key };
    let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(annulus_tls::provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let acceptor =
        TlsAcceptor::from(Arc::new(config.with_single_cert(vec![identity.cert.der().clone()], key).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut environment = server.environment();
    let (_, endpoint) = environment.iter_mut().find(|(name, _)| name == "AWS_ENDPOINT_URL").unwrap();
    let target =
        std::mem::replace(endpoint, format!("https://{}", listener.local_addr().unwrap())).replace("http://", "");
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (handshake, target) = (acceptor.accept(socket), target.clone());
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut handshake.await?, &mut TcpStream::connect(target).await?).await
            });
        }
    });
    (Location::new(&server.url("a"), environment, None).unwrap(), identity.cert.pem())
}

/// The client reads `SSL_CERT_FILE` from its process, so this test runs itself in a child process.
#[tokio::test]
async fn https_trusts_the_certificates_of_the_system_and_works_without_them() {
    if let Ok(location) = std::env::var(LOCATION) {
        return match Repository::open_or_create(&serde_json::from_str(&location).unwrap()).await {
            Ok(_) => println!("result: opened"),
            Err(Error::Setting { remedy, .. }) => println!("result: {remedy}"),
            Err(error) => panic!("{error}"),
        };
    }
    let (server, folder) = (Server::start(), tempfile::tempdir().unwrap());
    for (file, is_ca, expected) in [
        ("present", rcgen::IsCa::NoCa, "result: opened"),
        ("absent", rcgen::IsCa::NoCa, "set SSL_CERT_FILE"),
        ("present", rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained), "CA:FALSE"),
    ] {
        let (location, certificate) = start_proxy(&server, is_ca).await;
        std::fs::write(folder.path().join("present"), certificate).unwrap();
        let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", TEST, "--nocapture"]).env(LOCATION, serde_json::to_string(&location).unwrap());
        child.env("SSL_CERT_FILE", folder.path().join(file)).env("SSL_CERT_DIR", folder.path().join("absent"));
        let output = tokio::time::timeout(Duration::from_secs(90), child.kill_on_drop(true).output()).await;
        let output = output.unwrap().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    }
}
