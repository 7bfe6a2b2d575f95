//! A StorageCluster in a file, run on this machine: `annulus dev -f`.
//!
//! The file is read as kubectl reads it. The numbers of members, replicas and partitions and the members' settings have the same
//! effect as with the operator. The other fields are about Kubernetes; they are only listed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use annulus_access::Clients;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_crds_plain::StorageClusterSpec;
use annulus_crds_plain::storage_cluster::Settings;
use annulus_files::yaml::{Documents, Warning};
use annulus_files::{Error as FileError, Mistake, load};
use annulus_node::config::{Error as ConfigError, Partial};
use annulus_security::access::documents::of_cluster;
use annulus_security::manifest;
use annulus_security::rules::Rules;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::layout::Shape;

/// Interval at which the file is checked for changes.
const INTERVAL: Duration = Duration::from_secs(1);
const MAX_BYTES: u64 = 1024 * 1024;
/// More members would make the port ranges overlap.
const MAX_MEMBERS: u16 = 99;
const KIND: &str = "StorageCluster";
/// The fields of a spec that have an effect here.
const USED: [&str; 4] = ["replicas", "replicationFactor", "partitions", "settings"];

/// The store that a file describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DesiredStore {
    pub(crate) name: String,
    pub(crate) members: u16,
    pub(crate) shape: Shape,
    /// The settings, as variables of the members' environment.
    pub(crate) environment: Vec<(String, String)>,
    /// The file's StorageAccess documents for this store.
    pub(crate) rules: Rules,
    clients: Clients,
    /// The other fields of its spec.
    unused: BTreeMap<String, Value>,
}

/// Effect of an edit of the file on the store.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Change {
    /// The new number of members, if it differs.
    pub(crate) members: Option<u16>,
    /// The new number of replicas of each key, if it differs.
    pub(crate) replicas: Option<u32>,
    /// The new rules, if they differ.
    pub(crate) rules: Option<Rules>,
    /// Messages for the user.
    pub(crate) notes: Vec<String>,
}

/// Polls the file, and compares it with the running store.
#[derive(Debug)]
pub(crate) struct FileWatcher {
    path: PathBuf,
    /// Modification time and length at the last read. `None` if the file was missing.
    seen: Option<(SystemTime, u64)>,
    running: DesiredStore,
    /// The last valid content of the file.
    last: DesiredStore,
    next: Instant,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    #[serde(rename = "kind")]
    _kind: String,
    metadata: Metadata,
    spec: Option<StorageClusterSpec>,
    #[serde(rename = "status")]
    _status: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
}

/// Path of an invalid field, and the reason.
type FieldError = (&'static [&'static str], String);

/// Reads a file. Adds its warnings to `notes`, also if it is invalid, because they can explain the error.
fn read_file(path: &Path, notes: &mut Vec<String>) -> Result<DesiredStore, FileError> {
    let text = load(path, MAX_BYTES)?;
    let in_file = |mistake| FileError::mistake(path, mistake);
    let documents = Documents::parse(&text).map_err(in_file)?;
    let wanted = of_documents(&documents);
    let note = |warning: &Warning| format!("warning: {}", warning.in_file(path));
    notes.extend(documents.warnings().iter().map(note));
    wanted.map_err(in_file)
}

/// Parses the StorageCluster in a file, which may also contain objects of other kinds.
fn of_documents(documents: &Documents<'_>) -> Result<DesiredStore, Mistake> {
    let mut clusters = manifest::objects(documents)?;
    clusters.retain(|object| manifest::kind(*object) == Some(KIND));
    let cluster = match clusters[..] {
        [cluster] => cluster,
        [] => {
            let reason = format!("the file has no object of kind {KIND}");
            return Err(documents
                .iter()
                .next()
                .map_or_else(|| Mistake::first(&reason), |first| first.mistake(&reason)));
        }
        [_, second, ..] => {
            let reason = format!("the file has {} objects of kind {KIND}; `annulus dev` runs one", clusters.len());
            return Err(second.mistake(reason));
        }
    };
    let wanted = wanted(cluster.read()?).map_err(|(path, reason)| {
        let at = path.iter().try_fold(cluster, |part, name| part.field(name).ok_or(part)).unwrap_or_else(|last| last);
        at.mistake(format!("{}: {reason}", path.join(".")))
    })?;
    Ok(DesiredStore { rules: of_cluster(documents, &wanted.name)?, ..wanted })
}

/// Validates a document.
fn wanted(document: Document) -> Result<DesiredStore, FieldError> {
    if !document.api_version.starts_with("annulus.dev/") {
        return Err((&["apiVersion"], format!("`{}` is not annulus.dev/v1alpha1", document.api_version)));
    }
    let name = document.metadata.name;
    let fits = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    let is_name = name.starts_with(|letter: char| letter.is_ascii_lowercase()) && !name.ends_with('-');
    if !is_name || name.len() > 40 || !name.chars().all(fits) {
        let reason = format!("`{name}` must be 1 to 40 lowercase letters, digits and dashes, and begin with a letter");
        return Err((&["metadata", "name"], reason));
    }
    let defaults = || serde_json::from_value(json!({})).expect("every field of a spec has a default");
    let mut spec: StorageClusterSpec = document.spec.unwrap_or_else(defaults);
    // Not reported as unused: this field has its own message, which depends on `--tls`.
    let clients = spec.security.clients.take().unwrap_or_default().into();
    let members = u16::try_from(spec.replicas).ok().filter(|members| (1..=MAX_MEMBERS).contains(members));
    let members = members.ok_or_else(|| -> FieldError {
        (&["spec", "replicas"], format!("{} must be from 1 to {MAX_MEMBERS} on one machine", spec.replicas))
    })?;
    let factor = u32::try_from(spec.replication_factor).ok().filter(|factor| matches!(factor, 1 | 3 | 5 | 7));
    let factor = factor.ok_or_else(|| -> FieldError {
        (&["spec", "replicationFactor"], format!("{} must be 1, 3, 5 or 7", spec.replication_factor))
    })?;
    if factor > u32::from(members) {
        let reason = format!("{members} is below replicationFactor: each key needs {factor} members");
        return Err((&["spec", "replicas"], reason));
    }
    let partitions = u32::try_from(spec.partitions).ok().filter(|parts| parts.is_power_of_two() && *parts <= 4096);
    let partitions = partitions.ok_or_else(|| -> FieldError {
        (&["spec", "partitions"], format!("{} must be a power of two from 1 to 4096", spec.partitions))
    })?;
    Ok(DesiredStore {
        name,
        members,
        shape: Shape { partitions, replication_factor: factor },
        environment: environment(&spec.settings)?,
        rules: Rules::new(),
        clients,
        unused: unused(&spec, &defaults()),
    })
}

/// Converts the settings to environment variables, and validates them as a member would.
fn environment(settings: &Settings) -> Result<Vec<(String, String)>, FieldError> {
    let given: Vec<(String, String)> = settings.variables().map(|(name, value)| (name.to_owned(), value)).collect();
    match Partial::from_environment(given.iter().cloned()) {
        Err(ConfigError::Environment { variable, reason }) => Err((field(&variable), reason)),
        Err(error) => Err((&["spec", "settings"], error.to_string())),
        Ok(_) => Ok(given),
    }
}

/// Returns the path of the setting that maps to `variable`.
fn field(variable: &str) -> &'static [&'static str] {
    match variable {
        "ANNULUS_LOG_LEVEL" => &["spec", "settings", "logLevel"],
        "ANNULUS_MAX_VALUE_BYTES" => &["spec", "settings", "maxValueBytes"],
        "ANNULUS_MAX_CONNECTIONS" => &["spec", "settings", "maxConnections"],
        "ANNULUS_ALLOWED_ORIGINS" => &["spec", "settings", "allowedOrigins"],
        "ANNULUS_CACHE_BYTES" => &["spec", "settings", "cacheBytes"],
        "ANNULUS_MAX_MOVE_RATE" => &["spec", "settings", "maxMoveRate"],
        "ANNULUS_ELECTION_TIMEOUT" => &["spec", "settings", "electionTimeout"],
        "ANNULUS_CHECK_INTERVAL" => &["spec", "settings", "checkInterval"],
        "ANNULUS_CHECK_RATE" => &["spec", "settings", "checkRate"],
        "ANNULUS_CONSOLE" => &["spec", "settings", "console"],
        "ANNULUS_SLOW_REQUEST_THRESHOLD" => &["spec", "settings", "slowRequestThreshold"],
        _ => &["spec", "settings"],
    }
}

/// The fields that differ from their defaults and have no effect here.
fn unused(spec: &StorageClusterSpec, defaults: &StorageClusterSpec) -> BTreeMap<String, Value> {
    let fields = |spec: &StorageClusterSpec| serde_json::to_value(spec).expect("a spec is plain data");
    let (given, defaults) = (fields(spec), fields(defaults));
    let given = given.as_object().into_iter().flatten();
    let given = given.filter(|(field, value)| !USED.contains(&field.as_str()) && defaults.get(field) != Some(value));
    given.map(|(field, value)| (field.clone(), value.clone())).collect()
}

impl DesiredStore {
    pub(crate) fn restricts_access(&self) -> bool {
        self.clients == Clients::Authenticated || !self.rules.is_empty()
    }

    /// Returns a note that lists the fields without effect on a local store, if any.
    pub(crate) fn unused_fields_note(&self) -> Option<String> {
        let fields: Vec<&str> = self.unused.keys().map(String::as_str).collect();
        without_effect(&fields)
    }
}

fn without_effect(fields: &[&str]) -> Option<String> {
    match fields {
        [] => None,
        [field] => Some(format!("spec.{field} has no effect on this machine")),
        fields => Some(format!("spec.{} have no effect on this machine", fields.join(", spec."))),
    }
}

impl FileWatcher {
    /// Reads a file for the first time; standard input if the path is `-`.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        // Taken before reading, so that a concurrent edit is detected by the next check.
        let seen = stamp(path).ok();
        let mut warnings = Vec::new();
        let wanted = read_file(path, &mut warnings);
        for warning in warnings {
            eprintln!("{warning}");
        }
        let wanted = wanted.map_err(|error| Failure::Usage(error.to_string()))?;
        let next = Instant::now() + INTERVAL;
        Ok(Self { path: path.to_owned(), seen, running: wanted.clone(), last: wanted, next })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn wanted(&self) -> &DesiredStore {
        &self.running
    }

    /// Waits until the file has changed. Cancel safe.
    pub(crate) async fn change(&mut self) -> Change {
        loop {
            sleep_until(self.next).await;
            self.next = Instant::now() + INTERVAL;
            if let Some(change) = self.check() {
                return change;
            }
        }
    }

    /// Records the store's new number of members, and of replicas if it has changed.
    pub(crate) fn resized(&mut self, members: u16, replicas: Option<u32>) {
        self.running.members = members;
        self.running.shape.replication_factor = replicas.unwrap_or(self.running.shape.replication_factor);
    }

    /// Checks whether the file has changed. A mistake in it is reported once, and changes nothing.
    fn check(&mut self) -> Option<Change> {
        let members = self.running.members;
        let unchanged = |reason: String| {
            Some(Change { notes: vec![format!("{reason}; the store keeps {members} members")], ..Change::default() })
        };
        let stamp = match stamp(&self.path) {
            Ok(stamp) => stamp,
            // An editor may be replacing the file. Report this once, and only if the file existed before.
            Err(error) => {
                self.seen.take()?;
                return unchanged(format!("`{}` can't be read: {error}", self.path.display()));
            }
        };
        if self.seen == Some(stamp) {
            return None;
        }
        self.seen = Some(stamp);
        let mut warnings = Vec::new();
        let change = match read_file(&self.path, &mut warnings) {
            Ok(wanted) => self.compare(wanted),
            Err(error) => unchanged(error.to_string()),
        };
        let mut change = change.unwrap_or_default();
        change.notes.extend(warnings);
        (change != Change::default()).then_some(change)
    }

    /// Returns the differences between the running store and the file's new content.
    fn compare(&mut self, wanted: DesiredStore) -> Option<Change> {
        let (running, last) = (&self.running, &self.last);
        let mut change = Change::default();
        let mut note = |note: String| change.notes.push(note);
        if wanted.name != running.name && wanted.name != last.name {
            note(format!("metadata.name can't be changed to {}; the running store is {}", wanted.name, running.name));
        }
        let partitions = wanted.shape.partitions;
        if partitions != running.shape.partitions && partitions != last.shape.partitions {
            note(format!(
                "partitions ({}) of a store can't be changed; use a different --data to create a new store",
                running.shape.partitions
            ));
        }
        if wanted.environment != running.environment && wanted.environment != last.environment {
            note("settings take effect when `annulus dev` is started again".to_owned());
        }
        let changed = wanted.unused.iter().filter(|(field, value)| last.unused.get(*field) != Some(*value));
        let removed = last.unused.keys().filter(|field| !wanted.unused.contains_key(*field));
        let mut fields: Vec<&str> = changed.map(|(field, _)| field).chain(removed).map(String::as_str).collect();
        fields.sort_unstable();
        without_effect(&fields).into_iter().for_each(&mut note);
        let replicas = wanted.shape.replication_factor;
        change.members = (wanted.members != running.members).then_some(wanted.members);
        change.replicas = (replicas != running.shape.replication_factor).then_some(replicas);
        change.rules = (wanted.rules != last.rules).then(|| wanted.rules.clone());
        self.last = wanted;
        (change != Change::default()).then_some(change)
    }
}

/// Returns the modification time and length of a regular file.
fn stamp(path: &Path) -> io::Result<(SystemTime, u64)> {
    let metadata = fs::metadata(path)?;
    // A pipe cannot be read again.
    if path == Path::new("-") || !metadata.is_file() {
        return Err(io::Error::other("it can be read only once"));
    }
    Ok((metadata.modified()?, metadata.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Layout;

    const HEAD: &str = "apiVersion: annulus.dev/v1alpha1\nkind: StorageCluster\nmetadata: {name: demo}\n";

    fn read(text: &str) -> Result<DesiredStore, Mistake> {
        of_documents(&Documents::parse(text)?)
    }

    fn spec(spec: &str) -> String {
        format!("{HEAD}spec:\n{spec}")
    }

    #[test]
    fn a_cluster_becomes_members_a_shape_and_settings() {
        let text = spec(
            "  replicas: 5\n  replicationFactor: 3\n  partitions: 64\n  settings: {logLevel: debug, maxConnections: 7}\n  \
             storage: {size: 20Gi}\n  paused: true\n",
        );
        let wanted = read(&text).unwrap();
        assert_eq!((wanted.name.as_str(), wanted.members), ("demo", 5));
        assert_eq!(wanted.shape, Shape { partitions: 64, replication_factor: 3 });
        let variables: Vec<(&str, &str)> = wanted.environment.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(variables, [("ANNULUS_LOG_LEVEL", "debug"), ("ANNULUS_MAX_CONNECTIONS", "7")]);
        assert_eq!(wanted.unused_fields_note().unwrap(), "spec.paused, spec.storage have no effect on this machine");
        let layout = Layout { root: "/d".into(), client_port: 7070, zones: Vec::new() };
        let places: Vec<String> = (1..=wanted.members).map(|number| layout.place(number).client_address).collect();
        assert_eq!((places.len(), places[4].as_str()), (5, "127.0.0.1:7074"));
    }

    #[test]
    fn defaults_are_those_of_the_operator() {
        let wanted = read(HEAD).unwrap();
        assert_eq!((wanted.members, wanted.shape), (3, Shape { partitions: 128, replication_factor: 3 }));
        assert_eq!((wanted.environment.len(), wanted.unused_fields_note()), (0, None));
        let with_others = format!("---\nkind: Namespace\nspec: {{replicas: 9}}\n---\n{HEAD}---\n");
        assert_eq!(read(&with_others).unwrap(), wanted);
    }

    #[test]
    fn a_cluster_is_found_in_every_form_that_kubectl_accepts() {
        let wanted = read(&spec("  replicas: 5\n")).unwrap();
        let json = r#"{"apiVersion": "annulus.dev/v1alpha1", "kind": "StorageCluster", "metadata": {"name": "demo"}, "spec": {"replicas": 5}}"#;
        let items = spec("  replicas: 5\n").replace('\n', "\n  ");
        for text in [
            json.to_owned(),
            format!("kind: List\napiVersion: v1\nitems:\n- kind: Secret\n- {items}"),
            format!("{{\"kind\": \"StorageClusterList\", \"items\": [{json}]}}"),
            format!("--- # comment\nkind: Service\n---\n{}...\n", spec("  replicas: 5\n").replace('\n', "\r\n")),
            spec("  replicas: 0o5\n  settings:\n  topology: null\n  podTemplate:\n    labels:\n"),
            format!("defaults: &defaults\n  replicas: 5\n---\n{}", spec("  <<: {replicas: 5}\n")),
        ] {
            assert_eq!(read(&text).unwrap_or_else(|mistake| panic!("{text}\n{mistake}")), wanted);
        }
        let text = spec(
            "  deletionProtection: yes\n  podTemplate:\n    labels: &labels {team: storage}\n    nodeSelector: {<<: *labels, disk: fast}\n    \
             env: [{name: A, value: 1}]\n  resources: {requests: {cpu: 1, memory: 1.5Gi}}\n",
        );
        let wanted = read(&text).unwrap();
        let size = |size: &str| {
            read(&spec(&format!("  settings: {{cacheBytes: {size}}}\n"))).map(|wanted| wanted.environment[0].1.clone())
        };
        assert_eq!(["64MiB", "64Mi", "67108864"].map(|text| size(text).unwrap()), ["64MiB", "67108864B", "67108864B"]);
        assert!(size("64m").is_err());
        assert_eq!(wanted.unused["deletionProtection"], true);
        assert_eq!(wanted.unused["podTemplate"]["nodeSelector"], json!({"team": "storage", "disk": "fast"}));
        assert_eq!(wanted.unused["resources"]["requests"], json!({"cpu": 1, "memory": "1.5Gi"}));
    }

    #[test]
    fn a_mistake_is_reported_with_its_line() {
        let others = format!("kind: Deployment\nspec:\n  replicas: 1\n---\n{}", spec("  replicas: 0\n"));
        for (text, line, expected) in [
            (spec("  replica: 5\n"), 5, "spec: unknown field `replica`"),
            (spec("  replicas: [\n"), 6, "a value is expected"),
            (spec("  # few\n  replicas: 2\n"), 6, "spec.replicas: 2 is below replicationFactor"),
            (spec("  replicas: 100\n"), 5, "spec.replicas: 100 must be from 1 to 99"),
            (spec("  partitions: 100\n"), 5, "spec.partitions: 100 must be a power of two"),
            (spec("  replicas: 4\n  replicationFactor: 2\n"), 6, "spec.replicationFactor: 2 must be 1, 3, 5 or 7"),
            (spec("  replicas: 4\n  settings:\n    electionTimeout: 5\n"), 7, "spec.settings.electionTimeout: `5`"),
            (spec("  replicationFactor: 5\n"), 4, "spec.replicas: 3 is below replicationFactor"),
            (spec("  settings: &s {cacheBytes: 1KiB}\n  podTemplate: {labels: *s}\n"), 5, "spec.settings.cacheBytes: "),
            (spec("  paused: maybe\n"), 5, "spec.paused: true or false is expected, not the text \"maybe\""),
            (others, 9, "spec.replicas: 0 must be from 1 to 99"),
            ("\nkind: Other\n".to_owned(), 2, "no object of kind StorageCluster"),
            (String::new(), 1, "no object of kind StorageCluster"),
            (format!("{HEAD}---\n{HEAD}"), 5, "has 2 objects of kind StorageCluster"),
            (HEAD.replace("demo", "../demo"), 3, "metadata.name: `../demo` must be"),
            (HEAD.replace("{name: demo}", ""), 1, "missing field `metadata`"),
            (HEAD.replace("annulus.dev", "apps"), 1, "apiVersion: `apps/v1alpha1` is not annulus.dev/v1alpha1"),
        ] {
            let mistake = read(&text).unwrap_err();
            assert!(mistake.line == line && mistake.reason.contains(expected), "{text}\n{mistake}");
        }
    }

    fn watcher(path: &Path) -> FileWatcher {
        fs::write(path, spec("  replicas: 3\n")).unwrap();
        FileWatcher::open(path).unwrap()
    }

    #[test]
    fn replica_changes_are_detected_and_invalid_edits_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.yaml");
        let mut watcher = watcher(&path);
        assert_eq!((watcher.check(), watcher.path()), (None, &*path));
        fs::write(&path, spec("  replicas: 10\n")).unwrap();
        assert_eq!(watcher.check(), Some(Change { members: Some(10), ..Change::default() }));
        watcher.resized(10, None);
        assert_eq!(watcher.check(), None);

        fs::write(&path, spec("  replicas: ten\n")).unwrap();
        let change = watcher.check().unwrap();
        assert!(change.members.is_none() && change.notes[0].contains("cluster.yaml:5:13: "), "{change:?}");
        assert!(change.notes[0].ends_with("; the store keeps 10 members"), "{change:?}");
        assert_eq!(watcher.check(), None);
        fs::remove_file(&path).unwrap();
        assert!(watcher.check().unwrap().notes[0].contains("can't be read"));
        assert_eq!(watcher.check(), None);
        fs::write(&path, spec("  replicas: 4\n")).unwrap();
        assert_eq!(watcher.check().unwrap().members, Some(4));
    }

    #[test]
    fn an_edit_with_a_doubtful_number_is_applied_with_a_warning() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.yaml");
        let mut watcher = watcher(&path);
        fs::write(&path, spec("  replicas: 010\n")).unwrap();
        let Change { members, notes, .. } = watcher.check().unwrap();
        assert_eq!((members, notes.len()), (Some(8), 1));
        assert!(notes[0].contains("cluster.yaml:5:13: spec.replicas: `010` is read as 8"), "{notes:?}");
    }

    #[test]
    fn changes_without_effect_are_reported_once() {
        let folder = tempfile::tempdir().unwrap();
        let mut watcher = watcher(&folder.path().join("cluster.yaml"));
        let mut notes = |text: &str| watcher.compare(read(&spec(text)).unwrap()).map(|change| change.notes.join("; "));
        let reported = notes("  partitions: 64\n  settings: {logLevel: debug}\n  image: x\n").unwrap();
        assert!(reported.contains("partitions (128)"), "{reported}");
        assert!(reported.contains("started again") && reported.contains("spec.image has no effect"), "{reported}");
        assert_eq!(notes("  partitions: 64\n  settings: {logLevel: debug}\n  image: x\n"), None);
        assert_eq!(notes("  image: y\n").as_deref(), Some("spec.image has no effect on this machine"));
        let fewer = read(&spec("  replicas: 1\n  replicationFactor: 1\n  image: y\n")).unwrap();
        assert_eq!(watcher.compare(fewer), Some(Change { members: Some(1), replicas: Some(1), ..Change::default() }));
        watcher.resized(1, Some(1));
        let more = read(&spec("  replicas: 3\n  replicationFactor: 1\n  image: y\n")).unwrap();
        assert_eq!(watcher.compare(more), Some(Change { members: Some(3), ..Change::default() }));
    }

    #[test]
    fn an_invalid_file_at_startup_is_a_usage_error() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.yaml");
        assert!(matches!(FileWatcher::open(&path), Err(Failure::Usage(_))));
        fs::write(&path, "kind: [").unwrap();
        let failure = FileWatcher::open(&path).unwrap_err();
        assert!(matches!(&failure, Failure::Usage(reason) if reason.contains("cluster.yaml:")), "{failure}");
    }
}
