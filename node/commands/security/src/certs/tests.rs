//! Creation and renewal of certificates.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use clap::{Args, Command, FromArgMatches};

use super::*;

fn arguments(folder: &Path, options: &str) -> Result<Certs, clap::Error> {
    let words = ["certs", "--dir", folder.to_str().unwrap()].into_iter().chain(options.split_whitespace());
    Certs::from_arg_matches(&Certs::augment_args(Command::new("certs")).try_get_matches_from(words)?)
}

fn on_day(day: i64, folder: &Path, options: &str) -> Result<Vec<Entry>, Failure> {
    update(&arguments(folder, options).unwrap(), 1_800_000_000 + day * 24 * 3600)
}

#[test]
fn certificates_are_renewed_when_they_are_due_or_their_names_change() {
    let folder = tempfile::tempdir().unwrap();
    for (day, options, outcomes, names) in [
        (0, "--hosts A.example,[::1] --member-name m.example", "created created created", "m.example a.example ::1"),
        (240, "--user alice", "kept kept kept created", "m.example a.example ::1"),
        (250, "--user alice", "kept renewed renewed kept", "m.example a.example ::1"),
        (250, "--hosts *.example", "kept renewed kept", "m.example *.example"),
        (250, "--renew --user alice", "kept renewed renewed renewed", "m.example *.example"),
        (3600, "", "kept renewed renewed", "m.example *.example"),
    ] {
        let entries = on_day(day, folder.path(), options).unwrap();
        assert_eq!(entries.iter().map(|entry| entry.outcome).collect::<Vec<_>>().join(" "), outcomes, "{options}");
        assert_eq!(entries[1].certificate.names.join(" "), names);
        for Entry { name, certificate, .. } in &entries {
            assert!(certificate.not_after_s <= entries[0].certificate.not_after_s);
            let key = fs::metadata(folder.path().join(format!("{name}.key"))).unwrap();
            assert_eq!(key.permissions().mode() & 0o777, 0o600);
        }
    }
}

#[test]
fn a_ca_is_never_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let (certificate, key) = (folder.path().join("ca.crt"), folder.path().join("ca.key"));
    on_day(0, folder.path(), "").unwrap();
    let before = fs::read(&certificate).unwrap();
    let error = |day, options| on_day(day, folder.path(), options).unwrap_err().to_string();
    assert!(error(3651, "--renew").contains("it expired at"));
    fs::remove_file(&key).unwrap();
    assert!(error(0, "--renew").contains("ca.key is missing"));
    assert_eq!((fs::read(&certificate).unwrap(), key.exists()), (before, false));
    fs::remove_file(&certificate).unwrap();
    assert!(error(0, "").contains("from another CA"));
}

#[test]
fn invalid_names_are_usage_errors() {
    for options in [
        "--hosts a:7070",
        "--hosts https://a",
        "--hosts a,,b",
        "--user ../ca",
        "--user system:x",
        "--member-name 10.0.0.1",
    ] {
        assert!(arguments(Path::new("unused"), options).is_err(), "{options}");
    }
}
