//! Tests of the configuration.

use std::collections::BTreeMap;
use std::fs;

use super::*;

/// Reads `yaml` from a file called `annulus.yaml`. Errors omit the directory.
fn read(yaml: &str) -> Result<Partial, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("annulus.yaml");
    fs::write(&path, yaml).unwrap();
    Partial::read(&path).map_err(|error| error.to_string().replace(&format!("{}/", directory.path().display()), ""))
}

fn variables(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn a_small_file_gets_the_defaults() {
    let config = read("name: n1\ndata: /data\n").unwrap().complete().unwrap();
    assert_eq!(config.client_listen.to_string(), "127.0.0.1:7070");
    assert_eq!(config.client_advertise.as_str(), "127.0.0.1:7070");
    assert_eq!(config.weight.get(), 100);
    assert_eq!(config.overlay.max_bytes.to_string(), "32MiB");
    assert_eq!(config.overlay.max_age.to_string(), "5s");
    assert_eq!(config.overlay.max_age_under_load.to_string(), "20s");
    assert_eq!(config.cache_bytes.to_string(), "64MiB");
    assert_eq!(config.election_timeout.to_string(), "500ms");
    assert_eq!(config.max_value_bytes.as_usize(), 1024 * 1024);
    assert_eq!(read("").unwrap(), Partial::default());
    assert_eq!(read("# nothing\n").unwrap(), Partial::default());
}

#[test]
fn printed_configuration_round_trips() {
    let config = read("name: n1\ndata: /data\nlanes: 2\nzone: a\n").unwrap().complete().unwrap();
    let printed = serde_yaml::to_string(&config).unwrap();
    assert_eq!(read(&printed).unwrap().complete().unwrap(), config, "{printed}");
}

#[test]
fn addresses_of_peers_are_a_list_or_separated_by_commas() {
    let peers = |yaml: &str| read(yaml).unwrap().peers.unwrap().to_vec();
    assert_eq!(peers("peers: [a:1, b:2]\n"), ["a:1", "b:2"]);
    assert_eq!(peers("peers: 'a:1, b:2,'\n"), ["a:1", "b:2"]);
    assert!(peers("peers: []\n").is_empty());
    assert!(read("peers: [a]\n").unwrap_err().contains("peers[0]: `a` is not an address"));
}

#[test]
fn errors_in_a_file_have_line_and_column() {
    for (yaml, expected) in [
        ("name: n1\ndatta: /data\n", "annulus.yaml:2:1: unknown field `datta`, expected one of `name`, `zone`"),
        (
            "overlay:\n  max_size: 1MiB\n",
            "annulus.yaml:2:3: overlay: unknown field `max_size`, expected one of `max_bytes`, `max_age`, `max_age_under_load`",
        ),
        (
            "name: n1\noverlay:\n  max_age: 5\n",
            "annulus.yaml:3:12: overlay.max_age: `5` is not a duration: a unit is missing",
        ),
        (
            "cache_bytes: 64MB\n",
            "annulus.yaml:1:14: cache_bytes: `64MB` is not a size: the unit is unknown; the units are B, KiB",
        ),
        ("cache_bytes: 1KiB\n", "annulus.yaml:1:14: cache_bytes: `1KiB` is not a size from 1MiB to 1024GiB"),
        ("weight: 0\n", "annulus.yaml:1:9: weight: `0` is not a whole number from 1 to 1000"),
        ("weight: -1\n", "annulus.yaml:1:9: weight: `-1` is not a whole number"),
        ("weight: many\n", "annulus.yaml:1:9: weight: `many` is not a whole number"),
        ("client_advertise: node\n", "annulus.yaml:1:19: client_advertise: `node` is not an address"),
        ("client_listen: node:1\n", "annulus.yaml:1:16: client_listen: an IP address and a port are expected"),
        ("log: {format: xml}\n", "annulus.yaml:1:15: log.format: `xml` is not a format; use text or json"),
        ("log: {level: verbose}\n", "annulus.yaml:1:14: log.level: `verbose` is not a level"),
        ("name: n1\nname: n2\n", "annulus.yaml:2:1: `name` is set twice; the first time in line 1"),
        ("name: [a]\n", "annulus.yaml:1:1: name: text is expected, not a list"),
        ("name: n1\n---\nzone: a\n", "annulus.yaml:3:1: the settings must be in one document"),
        ("name: \"n1\nzone: a\n", "annulus.yaml:3:1: the closing quote is missing; it was opened in line 1"),
        ("name: n1\n\tzone: a\n", "annulus.yaml:2:1: a tab is in the indentation; use spaces"),
        ("- a\n", "annulus.yaml:1:3: an object is expected, not a list"),
    ] {
        let error = read(yaml).unwrap_err();
        assert!(error.starts_with(expected), "{yaml}\n  {error}\n  {expected}");
    }
}

#[test]
fn flags_override_environment_which_overrides_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("annulus.yaml");
    fs::write(&path, "name: file\nzone: file\ndata: /file\nlog: {level: warn}\noverlay: {max_age: 1s}\n").unwrap();
    let environment = variables(&[
        ("ANNULUS_NAME", "environment"),
        ("ANNULUS_ZONE", "environment"),
        ("ANNULUS_OVERLAY_MAX_BYTES", "8MiB"),
        ("ANNULUS_SERVICE_HOST", "10.0.0.1"),
    ]);
    let flags = Partial { name: Some("flag".to_owned()), ..Partial::default() };
    let config = Config::layered(Some(&path), environment, flags).unwrap();
    assert_eq!((&*config.name, &*config.zone), ("flag", "environment"));
    assert_eq!(config.data, Path::new("/file"));
    assert_eq!(config.log.level.as_str(), "warn");
    assert_eq!(
        (config.overlay.max_bytes.to_string(), config.overlay.max_age.to_string()),
        ("8MiB".into(), "1s".into())
    );
    assert_eq!(config.overlay.max_age_under_load.to_string(), "4s");
}

#[test]
fn a_mistake_in_the_environment_names_its_variable() {
    let error = Partial::from_environment(variables(&[("ANNULUS_ELECTION_TIMEOUT", "500")])).unwrap_err();
    assert_eq!(
        error.to_string(),
        "ANNULUS_ELECTION_TIMEOUT: `500` is not a duration: a unit is missing; write one of ms, s, m, h, d after the number, such as 30s"
    );
}

#[test]
fn an_empty_variable_is_not_set() {
    let names = SETTINGS.iter().map(|(_, variable)| ((*variable).to_owned(), " ".to_owned()));
    assert_eq!(Partial::from_environment(names).unwrap(), Partial::default());
    let config = Config::layered(
        None,
        variables(&[("ANNULUS_NAME", "n1"), ("ANNULUS_DATA", "/data"), ("ANNULUS_ZONE", "")]),
        Partial::default(),
    );
    assert_eq!(config.unwrap().zone, "");
}

#[test]
fn a_file_may_use_any_supported_encoding_and_yaml_notation() {
    let settings = "name: n1\r\nzone: Größe\r\ncache_bytes: 1.5Gi\r\nlog: {level: off}\r\nweight: 0x10\r\nlanes:\r\n";
    let utf16 = "\u{FEFF}".encode_utf16().chain(settings.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for bytes in [settings.as_bytes().to_vec(), [b"\xEF\xBB\xBF", settings.as_bytes()].concat(), utf16] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), bytes).unwrap();
        let read = Partial::read(file.path()).unwrap();
        assert_eq!((read.name.as_deref(), read.zone.as_deref()), (Some("n1"), Some("Größe")));
        assert_eq!((read.cache_bytes.unwrap().as_usize(), read.weight.unwrap().get()), (3 << 29, 16));
        assert_eq!((read.log.level.unwrap().as_str(), read.lanes), ("off", None));
    }
    let missing = Partial::read(Path::new("/none/annulus.yaml")).unwrap_err().to_string();
    assert_eq!(missing, "`/none/annulus.yaml` can't be read: No such file or directory (os error 2)");
}

#[test]
fn missing_required_settings_are_reported() {
    let error = Partial::default().complete().unwrap_err().to_string();
    assert!(error.starts_with("`name` is missing") && error.contains("ANNULUS_NAME"), "{error}");
    let everywhere = read("name: n1\ndata: /data\npeer_listen: 0.0.0.0:7270\n").unwrap();
    let error = everywhere.complete().unwrap_err().to_string();
    assert!(error.starts_with("`peer_advertise` is missing: it listens on every address"), "{error}");
}

#[test]
fn every_setting_can_be_given_in_the_environment() {
    let tls = "{cert: a, key: b, ca: c, member_name: d, clients: Off, members: Accept}";
    let config =
        read(&format!("name: n1\ndata: /data\nlanes: 2\naudit_log: e\ntls: {tls}\n")).unwrap().complete().unwrap();
    let serde_yaml::Value::Mapping(printed) = serde_yaml::to_value(&config).unwrap() else { panic!("no mapping") };
    let mut values = BTreeMap::new();
    for (key, value) in printed {
        let key = key.as_str().unwrap().to_owned();
        match value {
            serde_yaml::Value::Mapping(inner) => {
                values.extend(inner.into_iter().map(|(sub, value)| (format!("{key}.{}", sub.as_str().unwrap()), value)))
            }
            value => drop(values.insert(key, value)),
        }
    }
    assert!(
        values
            .keys()
            .map(String::as_str)
            .eq(SETTINGS.iter().map(|(key, _)| *key).collect::<std::collections::BTreeSet<_>>())
    );
    let environment = SETTINGS.iter().map(|(key, variable)| {
        let text = serde_yaml::to_string(&values[*key]).unwrap().trim().trim_matches('\'').to_owned();
        ((*variable).to_owned(), text)
    });
    assert_eq!(Partial::from_environment(environment).unwrap().complete().unwrap(), config);
}

#[test]
fn security_settings_are_complete_and_consistent() {
    let complete = |yaml: &str| read(&format!("name: n1\ndata: /data\n{yaml}")).unwrap().complete();
    let config = complete("clients: Authenticated\ntls: {cert: a, key: b, ca: c}").unwrap();
    let tls = config.tls.initial_policy(config.clients).tls;
    assert_eq!((tls.clients, tls.members), (ClientTls::Required, MemberTlsStep::Required));
    for (yaml, expected) in [
        ("clients: Authenticated", "`tls.cert` is missing"),
        ("tls: {clients: Required}", "`tls.cert` is missing"),
        ("tls: {cert: a, ca: c}", "`tls.key` is missing"),
        ("clients: Authenticated\ntls: {members: Off}", "needs `tls.members: Required`"),
    ] {
        let error = complete(yaml).unwrap_err().to_string();
        assert!(error.contains(expected), "{yaml}: {error}");
    }
}

#[test]
fn a_doubtful_value_gets_a_warning_and_the_printed_configuration_gets_none() {
    let yaml = "name: n1\ndata: /data\nweight: 0100\nmax_connections: 10.000\ncache_bytes:\nlanes: null\n";
    let config = read(yaml).unwrap().complete().unwrap();
    let expected = [
        "annulus.yaml:3:9: weight: `0100` is read as 64",
        "annulus.yaml:4:18: max_connections: `10.000` is read as 10,",
        "annulus.yaml:5:1: cache_bytes: an empty value",
    ];
    assert_eq!(config.warnings.len(), expected.len(), "{:?}", config.warnings);
    for (warning, expected) in config.warnings.iter().zip(expected) {
        assert!(warning.contains(expected), "{warning}");
    }
    assert_eq!(read(&serde_json::to_string(&config).unwrap()).unwrap().warnings, [""; 0]);
}
