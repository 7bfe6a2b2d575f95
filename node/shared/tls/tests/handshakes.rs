//! Handshakes in memory, with right and wrong certificates.

use std::sync::Arc;

use annulus_tls::issue::{Authority, MAX_CROSS_SIGNED, Pair, Validity};
use annulus_tls::{
    Connector, DEFAULT_MEMBER_NAME as NAME, MemberFiles, MemberTls, Options, Pem, Role, ServerTls, detect, explain,
    unix_time,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ALL_VERSIONS, ClientConfig, RootCertStore};

const HOUR: i64 = 3600;

/// One hour, from a clock that is ahead by this much.
fn issued(ahead_s: i64) -> Validity {
    Validity::starting(unix_time() + ahead_s, HOUR)
}

fn authority() -> Authority {
    Authority::new("test", issued(0)).unwrap()
}

fn member(ca: &Authority, pair: &Pair) -> Result<MemberTls, String> {
    let ((certificate, key), ca) = (pair.to_pem(), ca.0.to_pem().0);
    MemberTls::new(MemberFiles { certificate, key, ca, member_name: NAME.into() }).map_err(|error| error.to_string())
}

/// The identity that a member sees, or the first error.
async fn handshake(ca: &Authority, host: &str, client: Option<Pair>) -> Result<Option<Role>, String> {
    let server = member(ca, &ca.member(NAME, &["::1".into()], issued(0)).unwrap()).unwrap();
    let (ca, identity) = (Some(ca.0.to_pem().0), client.as_ref().map(Pair::to_pem));
    let connector = Connector::new(Options { ca, identity, server_name: None }).unwrap();
    let (near, far) = duplex(65536);
    let (connected, accepted) = tokio::join!(connector.connect(host, near), server.accept(far));
    if let Ok(stream) = &connected {
        let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap().name();
        assert_eq!(group.as_str(), Some("X25519"), "the other groups are slower");
    }
    connected.and(accepted).map(|(_, peer)| peer.map(|peer| peer.role)).map_err(|error| explain(&error).unwrap())
}

#[tokio::test]
async fn only_the_exact_dns_name_makes_a_member() {
    let ca = authority();
    for (pair, role) in [
        (ca.member(NAME, &[], issued(0)), Role::Member),
        (ca.operator(NAME, issued(0)), Role::Operator),
        (ca.user(NAME, issued(0)), Role::User(NAME.into())),
        (ca.member("*.annulus.internal", &[], issued(0)), Role::User("annulus member".into())),
        (ca.operator("other.store", issued(0)), Role::User("annulus operator".into())),
    ] {
        assert_eq!(handshake(&ca, "[::1]", pair.ok()).await, Ok(Some(role)));
    }
    assert_eq!(handshake(&ca, NAME, None).await, Ok(None));
    assert!(handshake(&ca, "other", None).await.unwrap_err().contains("does not have the name `other`"));
}

#[tokio::test]
async fn invalid_certificates_fail_at_the_start_and_in_a_handshake() {
    let ca = authority();
    for (pair, cause) in [
        (ca.member(NAME, &[], issued(-2 * HOUR)), "expired at 20"),
        (ca.member(NAME, &[], issued(HOUR)), "valid only from 20"),
        (authority().member(NAME, &[], issued(0)), "not signed by a trusted CA"),
        (ca.server("server", &[NAME.into()], issued(0)), "client authentication"),
    ] {
        let pair = pair.unwrap();
        for error in [member(&ca, &pair).unwrap_err(), handshake(&ca, NAME, Some(pair)).await.unwrap_err()] {
            assert!(error.contains(cause), "{error}");
        }
    }
}

#[tokio::test]
async fn the_clock_of_the_issuer_can_be_off_by_five_minutes() {
    let ca = authority();
    for ahead_s in [-300, 300] {
        assert_eq!(handshake(&ca, NAME, ca.operator(NAME, issued(ahead_s)).ok()).await, Ok(Some(Role::Operator)));
    }
}

#[test]
fn wrong_files_are_reported_without_the_key() {
    let ca = authority();
    let Pair { certificate, key } = ca.member(NAME, &[], issued(0)).unwrap();
    let other = ca.member("other", &[], issued(0)).unwrap();
    let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    assert!(member(&ca, &Pair { certificate: windows(&certificate), key: windows(&key) }).is_ok());
    for (certificate, key, cause) in [
        (&certificate[..], &other.key[..], "does not belong to the certificate"),
        (&certificate[..200], &key, "truncated"),
        (&certificate, &key[..100], "no complete private key"),
        (&key, &key, "BEGIN CERTIFICATE"),
        (&other.certificate, &other.key, "--tls-member-name"),
    ] {
        let error = member(&ca, &Pair { certificate: certificate.into(), key: key.into() }).unwrap_err();
        assert!(error.contains(cause) && !error.contains(&key[30..60]), "{error}");
    }
    let missing = tempfile::tempdir().unwrap().path().join("ca.crt");
    let error = Connector::new(Options { ca: Some(Pem::File(missing)), ..Options::default() }).unwrap_err();
    assert!(error.to_string().contains("ca.crt` can't be used"), "{error}");
}

#[tokio::test]
async fn tls_is_detected_byte_by_byte_and_not_in_a_frame_that_starts_like_it() {
    let connector = Connector::new(Options { ca: Some(authority().0.to_pem().0), ..Options::default() }).unwrap();
    let ((near, mut far), mut hello) = (duplex(65536), [0; 10]);
    tokio::select! {
        _ = connector.connect(NAME, near) => panic!("no server responds"),
        read = far.read_exact(&mut hello) => assert!(read.is_ok()),
    }
    let frame = |item| [&hello[..9], &[item]].concat();
    for (bytes, is_tls) in [(hello.to_vec(), true), (frame(1), false), (frame(7), false), (b"G".to_vec(), false)] {
        let (mut near, mut far) = duplex(1);
        let (_, detected) = tokio::join!(near.write_all(&bytes), detect(&mut far));
        assert_eq!(detected.unwrap(), (is_tls, bytes));
    }
}

#[test]
fn the_earliest_expiry_of_a_chain_is_reported() {
    let (ca, earlier) = (authority(), issued(-600));
    let mut pair = ca.member(NAME, &[], issued(0)).unwrap();
    pair.certificate += &Authority::new("intermediate", earlier).unwrap().0.certificate;
    assert_eq!(member(&ca, &pair).unwrap().in_use().certificate.not_after_s, earlier.not_after_s);
}

#[tokio::test]
async fn only_a_client_without_a_faster_curve_gets_p384() {
    let ca = authority();
    let (certificate, key) = ca.server("server", &[NAME.into()], issued(0)).unwrap().to_pem();
    let server = ServerTls::new(certificate, key).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.0.certificate.as_bytes()).unwrap()).unwrap();
    for version in ALL_VERSIONS {
        for (kx_groups, expected) in
            [(vec![SECP384R1, X25519], X25519), (vec![SECP384R1, SECP256R1], SECP256R1), (vec![SECP384R1], SECP384R1)]
        {
            let provider = Arc::new(CryptoProvider { kx_groups, ..Arc::unwrap_or_clone(annulus_tls::provider()) });
            let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
            let client =
                TlsConnector::from(Arc::new(config.with_root_certificates(roots.clone()).with_no_client_auth()));
            let (near, far) = duplex(65536);
            let (stream, _) =
                tokio::try_join!(client.connect(NAME.try_into().unwrap(), near), server.accept(far)).unwrap();
            assert_eq!(stream.get_ref().1.negotiated_key_exchange_group().unwrap().name(), expected.name());
        }
    }
}

#[test]
fn the_expiry_of_the_trusted_ca_counts_and_that_of_other_cas_does_not() {
    let until = |seconds: i64| Validity { not_before_s: unix_time() - 3600, not_after_s: unix_time() + seconds };
    for seconds in [600, -600] {
        let (validity, unrelated) = (until(seconds), Authority::new("ca", until(-1200)).unwrap());
        let ca = Authority::new("ca", validity).unwrap();
        let (certificate, key) = ca.member(NAME, &[], until(86_400)).unwrap().to_pem();
        let ca = Pem::Text(unrelated.0.certificate + &ca.0.certificate);
        let in_use = MemberTls::new(MemberFiles { certificate, key, ca, member_name: NAME.into() }).unwrap().in_use();
        assert_eq!(in_use.certificate.not_after_s, validity.not_after_s);
        assert_eq!(in_use.problem.is_some_and(|problem| problem.starts_with("its CA `ca ")), seconds < 0);
    }
}

#[tokio::test]
async fn cross_signing_lets_clients_with_an_old_ca_connect_but_gives_its_certificates_no_access() {
    let (mut authorities, mut cross_chain) =
        (vec![Authority::succeeding(None, "test", issued(0)).unwrap().0], String::new());
    for _ in 0..MAX_CROSS_SIGNED {
        let (next, cross_signed) = Authority::succeeding(authorities.last(), "test", issued(0)).unwrap();
        cross_chain.insert_str(0, &cross_signed.unwrap());
        authorities.push(next);
    }
    let current = authorities.last().unwrap();
    let mut pair = current.member(NAME, &[], issued(0)).unwrap();
    pair.certificate += &cross_chain;
    let server = member(current, &pair).unwrap();
    for (trusted, issuer) in authorities.iter().map(|it| (it, current)).chain([(current, &authorities[0])]) {
        let mut identity = issuer.user("user", issued(0)).unwrap();
        identity.certificate += &cross_chain;
        let options = Options { ca: Some(trusted.0.to_pem().0), identity: Some(identity.to_pem()), server_name: None };
        let (connector, (near, far)) = (Connector::new(options).unwrap(), duplex(65536));
        let (connected, accepted) = tokio::join!(connector.connect(NAME, near), server.accept(far));
        assert_eq!((connected.is_ok(), accepted.is_ok()), (true, issuer.0 == current.0));
    }
    assert!(Authority::succeeding(Some(&authority()), "test", issued(0)).unwrap().1.is_none());
}
