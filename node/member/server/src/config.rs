//! The configuration of a member. It is read and validated once, before any data is opened.
//!
//! ```text
//! flags  >  environment (ANNULUS_*)  >  file (YAML)  >  defaults
//! ```
//!
//! Each layer is a [`Partial`], and the merged layers form a [`Config`]. An unknown key, a missing unit or a number out
//! of range prevents the start. The error has the location and the allowed values.
//!
//! An empty variable counts as unset. Unknown `ANNULUS_*` variables are ignored, because Kubernetes defines such
//! variables for every Service with that name.

#[macro_use]
mod list;
mod origins;
mod security;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use annulus_access::{ClientTls, Clients, MemberTlsStep};
use annulus_core::partition::{DEFAULT_MAX_VALUE_BYTES, MAX_VALUE_BYTES};
use annulus_files::units;
use annulus_files::yaml::Documents;
use annulus_files::{self as files, Mistake, plain};
use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};

pub use self::origins::Origins;
pub use self::security::Tls;
use crate::budgets::Budgets;

/// Port of `admin_listen` if that setting is not given.
pub const DEFAULT_ADMIN_PORT: u16 = 7170;

/// An error while loading the configuration.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file can't be read, or has a mistake.
    #[error("{0}")]
    File(files::Error),
    /// The security settings contradict each other.
    #[error("{0}")]
    Security(annulus_access::Invalid),
    /// An environment variable has an invalid value.
    #[error("{variable}: {reason}")]
    Environment { variable: String, reason: String },
    /// A setting without a default was not given.
    #[error(
        "`{key}` is missing: {hint}; set it in the file as `{key}`, in the environment as {variable}, or with \
         its flag if it has one"
    )]
    Missing {
        key: &'static str,
        variable: String,
        /// Purpose of the setting.
        hint: &'static str,
    },
}

/// A whole number from `MIN` to `MAX`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Count<const MIN: u64, const MAX: u64>(u64);

/// A size in bytes from `MIN` to `MAX`, written with its unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Size<const MIN: u64, const MAX: u64>(u64);

/// A duration from `MIN_MS` to `MAX_MS` milliseconds, written with its unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span<const MIN_MS: u64, const MAX_MS: u64>(u64);

/// An address in the form `host:port`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address(String);

/// Addresses, separated by commas.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Addresses(Vec<Address>);

/// A log filter: a level, or directives such as `info,annulus_node=debug`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Level(String);

/// Format of log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Action for a volume that is damaged or has lost acknowledged writes. Such a volume must not vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnDamage {
    /// The member does not start.
    Stop,
    /// The next start moves the data aside, and the member starts empty with a new id.
    Quarantine,
    /// Like `Quarantine`, but the member restarts by itself, and the store adds it. Like `Stop` if it has the only copies.
    #[default]
    Repair,
}

/// Maximum size of the configuration file.
const MAX_FILE_BYTES: u64 = MIB;

/// Default of `slow_request_threshold`.
pub(crate) const DEFAULT_SLOW_REQUEST_MS: u64 = 200;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
const GIB: u64 = 1024 * MIB;
const DAY_MS: u64 = 24 * 3600 * 1000;

/// Weight of a member.
pub type Weight = Count<1, 1000>;
/// Number of lanes.
pub type Lanes = Count<1, 256>;
/// Number of connections.
pub type Connections = Count<1, 1_000_000>;
/// Size limit of a value.
pub type ValueSize = Size<1, { MAX_VALUE_BYTES as u64 }>;
/// Size of an overlay.
pub type OverlaySize = Size<MIB, { 4 * GIB }>;
/// Age of an overlay.
pub type OverlayAge = Span<100, DAY_MS>;
/// Size of a lane's cache.
pub type CacheSize = Size<MIB, { 1024 * GIB }>;
/// Bytes per second.
pub type MoveRate = Size<MIB, { 4 * GIB }>;
/// Time between two checks of a partition.
pub type CheckInterval = Span<0, { 365 * DAY_MS }>;
/// Bytes per second that checks read.
pub type CheckRate = Size<{ MIB / 4 }, { 4 * GIB }>;
/// Time without a leader before a follower starts an election.
pub type ElectionTimeout = Span<100, 60_000>;
/// Time for which a member keeps serving after the stop signal.
pub type StopDelay = Span<0, 300_000>;
/// Time from which a request is slow.
pub type SlowThreshold = Span<1, 60_000>;

/// The complete, validated settings of a member. See docs/configuration.md.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Config {
    /// Human-readable name: unique in the store, and never reused.
    pub name: String,
    /// Empty if zones are not used.
    pub zone: String,
    /// Share of the partitions, relative to other members. The default is 100.
    pub weight: Weight,
    /// Data directory.
    pub data: PathBuf,
    pub client_listen: SocketAddr,
    /// Address that clients connect to.
    pub client_advertise: Address,
    pub admin_listen: SocketAddr,
    /// Address that the operator connects to.
    pub admin_advertise: Address,
    pub peer_listen: SocketAddr,
    /// Address that other members connect to.
    pub peer_advertise: Address,
    /// Additional peer addresses to try, for members whose address has changed since they joined.
    pub peers: Addresses,
    /// Number of lanes of a new volume. The default depends on the cores and the memory limit. An existing volume keeps
    /// its number.
    pub lanes: Option<Lanes>,
    pub max_value_bytes: ValueSize,
    /// Maximum number of open connections on the client port.
    pub max_connections: Connections,
    /// Origins whose pages may read watches in a browser, and are trusted if a browser does not report their site.
    pub allowed_origins: Origins,
    pub overlay: Overlay,
    pub on_damage: OnDamage,
    /// Size of the redb cache of each lane.
    pub cache_bytes: CacheSize,
    /// Maximum bytes per second of replica data that each lane sends to other members. The lane sends less while moves
    /// delay the writes of clients.
    pub max_move_rate: MoveRate,
    /// Time between two checks of a partition. Zero turns regular checks off.
    pub check_interval: CheckInterval,
    /// Bytes per second that each lane reads for regular checks.
    pub check_rate: CheckRate,
    pub election_timeout: ElectionTimeout,
    /// Time for which a stopping member still accepts requests although it is no longer ready. Service discovery
    /// notices the change with a delay.
    pub stop_delay: StopDelay,
    /// Whether partitions reject clients until they have finished a restore.
    pub await_restore: bool,
    pub log: Log,
    /// Whether clients need credentials, until the store has a policy.
    pub clients: Clients,
    /// Certificates, and where they are required.
    pub tls: Tls,
    /// File for rejected requests, admin actions and audited changes; `-`: standard output.
    pub audit_log: Option<PathBuf>,
    /// Whether the client port serves the web console.
    pub console: bool,
    pub slow_request_threshold: SlowThreshold,
    /// Messages about values in the file that are probably mistakes.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// Limits of an overlay. It is written to redb when it reaches its size or its age.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Overlay {
    pub max_bytes: OverlaySize,
    pub max_age: OverlayAge,
    pub max_age_under_load: OverlayAge,
}

/// Logging settings.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Log {
    pub format: LogFormat,
    pub level: Level,
}

fn parse_setting<T: FromStr<Err: ToString>>(text: &str) -> Result<T, String> {
    text.parse::<T>().map_err(|error| plain(&error.to_string()))
}

macro_rules! settings {
    ($($(#[$doc:meta])* $($path:ident).+ : $type:ty = $key:literal $variable:literal;)*) => {
        /// The file key and the environment variable of each setting.
        pub const SETTINGS: &[(&str, &str)] = &[$(($key, $variable),)*];

        impl Partial {
            fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
                match key {
                    $($key => self.$($path).+ = Some(parse_setting::<$type>(text)?),)*
                    _ => unreachable!("keys come from SETTINGS"),
                }
                Ok(())
            }

            /// Overrides every setting that `over` has.
            fn overlay_with(&mut self, over: Self) {
                $(if let Some(value) = over.$($path).+ { self.$($path).+ = Some(value); })*
            }
        }
    };
}

settings! {
    name: String = "name" "ANNULUS_NAME";
    zone: String = "zone" "ANNULUS_ZONE";
    weight: Weight = "weight" "ANNULUS_WEIGHT";
    data: PathBuf = "data" "ANNULUS_DATA";
    client_listen: SocketAddr = "client_listen" "ANNULUS_CLIENT_LISTEN";
    client_advertise: Address = "client_advertise" "ANNULUS_CLIENT_ADVERTISE";
    admin_listen: SocketAddr = "admin_listen" "ANNULUS_ADMIN_LISTEN";
    admin_advertise: Address = "admin_advertise" "ANNULUS_ADMIN_ADVERTISE";
    peer_listen: SocketAddr = "peer_listen" "ANNULUS_PEER_LISTEN";
    peer_advertise: Address = "peer_advertise" "ANNULUS_PEER_ADVERTISE";
    peers: Addresses = "peers" "ANNULUS_PEERS";
    lanes: Lanes = "lanes" "ANNULUS_LANES";
    max_value_bytes: ValueSize = "max_value_bytes" "ANNULUS_MAX_VALUE_BYTES";
    max_connections: Connections = "max_connections" "ANNULUS_MAX_CONNECTIONS";
    allowed_origins: Origins = "allowed_origins" "ANNULUS_ALLOWED_ORIGINS";
    overlay.max_bytes: OverlaySize = "overlay.max_bytes" "ANNULUS_OVERLAY_MAX_BYTES";
    overlay.max_age: OverlayAge = "overlay.max_age" "ANNULUS_OVERLAY_MAX_AGE";
    overlay.max_age_under_load: OverlayAge = "overlay.max_age_under_load" "ANNULUS_OVERLAY_MAX_AGE_UNDER_LOAD";
    on_damage: OnDamage = "on_damage" "ANNULUS_ON_DAMAGE";
    cache_bytes: CacheSize = "cache_bytes" "ANNULUS_CACHE_BYTES";
    max_move_rate: MoveRate = "max_move_rate" "ANNULUS_MAX_MOVE_RATE";
    check_interval: CheckInterval = "check_interval" "ANNULUS_CHECK_INTERVAL";
    check_rate: CheckRate = "check_rate" "ANNULUS_CHECK_RATE";
    election_timeout: ElectionTimeout = "election_timeout" "ANNULUS_ELECTION_TIMEOUT";
    stop_delay: StopDelay = "stop_delay" "ANNULUS_STOP_DELAY";
    await_restore: bool = "await_restore" "ANNULUS_AWAIT_RESTORE";
    log.format: LogFormat = "log.format" "ANNULUS_LOG_FORMAT";
    log.level: Level = "log.level" "ANNULUS_LOG_LEVEL";
    clients: Clients = "clients" "ANNULUS_CLIENTS";
    tls.cert: PathBuf = "tls.cert" "ANNULUS_TLS_CERT";
    tls.key: PathBuf = "tls.key" "ANNULUS_TLS_KEY";
    tls.ca: PathBuf = "tls.ca" "ANNULUS_TLS_CA";
    tls.member_name: String = "tls.member_name" "ANNULUS_TLS_MEMBER_NAME";
    tls.clients: ClientTls = "tls.clients" "ANNULUS_TLS_CLIENTS";
    tls.members: MemberTlsStep = "tls.members" "ANNULUS_TLS_MEMBERS";
    audit_log: PathBuf = "audit_log" "ANNULUS_AUDIT_LOG";
    console: bool = "console" "ANNULUS_CONSOLE";
    slow_request_threshold: SlowThreshold = "slow_request_threshold" "ANNULUS_SLOW_REQUEST_THRESHOLD";
}

/// One layer of the configuration: the fields of [`Config`], each optional.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Partial {
    pub name: Option<String>,
    pub zone: Option<String>,
    pub weight: Option<Weight>,
    pub data: Option<PathBuf>,
    pub client_listen: Option<SocketAddr>,
    pub client_advertise: Option<Address>,
    pub admin_listen: Option<SocketAddr>,
    pub admin_advertise: Option<Address>,
    pub peer_listen: Option<SocketAddr>,
    pub peer_advertise: Option<Address>,
    pub peers: Option<Addresses>,
    pub lanes: Option<Lanes>,
    pub max_value_bytes: Option<ValueSize>,
    pub max_connections: Option<Connections>,
    pub allowed_origins: Option<Origins>,
    pub overlay: PartialOverlay,
    pub on_damage: Option<OnDamage>,
    pub cache_bytes: Option<CacheSize>,
    pub max_move_rate: Option<MoveRate>,
    pub check_interval: Option<CheckInterval>,
    pub check_rate: Option<CheckRate>,
    pub election_timeout: Option<ElectionTimeout>,
    pub stop_delay: Option<StopDelay>,
    pub await_restore: Option<bool>,
    pub log: PartialLog,
    pub clients: Option<Clients>,
    pub tls: Tls,
    pub audit_log: Option<PathBuf>,
    pub console: Option<bool>,
    pub slow_request_threshold: Option<SlowThreshold>,
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// A layer of [`Overlay`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PartialOverlay {
    pub max_bytes: Option<OverlaySize>,
    pub max_age: Option<OverlayAge>,
    pub max_age_under_load: Option<OverlayAge>,
}

/// A layer of [`Log`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PartialLog {
    pub format: Option<LogFormat>,
    pub level: Option<Level>,
}

impl Config {
    /// Loads the configuration. The precedence is `flags`, environment, `file`, defaults.
    pub fn load(file: Option<&Path>, flags: Partial) -> Result<Self, Error> {
        // `std::env::vars` panics on a variable that is not Unicode. Such a variable can't be a setting.
        let environment =
            std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self::layered(file, environment, flags)
    }

    fn layered(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: Partial,
    ) -> Result<Self, Error> {
        let mut layers = file.map_or(Ok(Partial::default()), Partial::read)?;
        layers.overlay_with(Partial::from_environment(environment)?);
        layers.overlay_with(flags);
        layers.complete()
    }
}

impl Partial {
    /// Reads settings from a YAML file, which may be empty.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let text = files::load(path, MAX_FILE_BYTES).map_err(Error::File)?;
        Self::parse(&text, path).map_err(|mistake| Error::File(files::Error::mistake(path, mistake)))
    }

    fn parse(text: &str, path: &Path) -> Result<Self, Mistake> {
        let documents = Documents::parse(text)?;
        let mut settings = documents.iter();
        let first = settings.next().map_or_else(|| Ok(Self::default()), |settings| settings.read())?;
        // `--print-config` writes `null` for a setting that is not set.
        let warnings = documents.warnings().into_iter().filter(|warning| !warning.is_written_null());
        match settings.next() {
            None => Ok(Self { warnings: warnings.map(|warning| warning.in_file(path)).collect(), ..first }),
            Some(second) => Err(second.mistake("the settings must be in one document, without `---` between them")),
        }
    }

    /// Reads settings from environment variables. An empty variable counts as unset.
    pub fn from_environment(variables: impl IntoIterator<Item = (String, String)>) -> Result<Self, Error> {
        let mut partial = Self::default();
        for (variable, text) in variables.into_iter().filter(|(_, text)| !text.trim().is_empty()) {
            if let Some((key, _)) = SETTINGS.iter().find(|(_, known)| *known == variable) {
                partial.set(key, &text).map_err(|reason| Error::Environment { variable, reason })?;
            }
        }
        Ok(partial)
    }

    fn complete(self) -> Result<Config, Error> {
        let client_listen = self.client_listen.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 7070)));
        let admin_listen = self.admin_listen.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], DEFAULT_ADMIN_PORT)));
        let peer_listen = self.peer_listen.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 7270)));
        let name = self.name.filter(|name| !name.is_empty());
        let budgets = Budgets::of_process();
        let lane = budgets.of_lane(budgets.new_lanes(self.lanes.map(|lanes| lanes.as_usize())));
        let max_age = self.overlay.max_age.unwrap_or(Span(5000));
        let overlay = Overlay {
            max_bytes: self.overlay.max_bytes.unwrap_or(Size(lane.overlay as u64)),
            max_age,
            max_age_under_load: self.overlay.max_age_under_load.unwrap_or(Span((4 * max_age.0).min(DAY_MS))),
        };
        let clients = self.clients.unwrap_or_default();
        check_tls(&self.tls, clients)?;
        Ok(Config {
            name: name.ok_or_else(|| missing("name", "the member's name, unique in its store"))?,
            zone: self.zone.unwrap_or_default(),
            weight: self.weight.unwrap_or(Count(100)),
            data: self.data.ok_or_else(|| missing("data", "the directory that holds the member's data"))?,
            client_listen,
            client_advertise: advertised(self.client_advertise, client_listen, "client_advertise")?,
            admin_listen,
            admin_advertise: advertised(self.admin_advertise, admin_listen, "admin_advertise")?,
            peer_listen,
            peer_advertise: advertised(self.peer_advertise, peer_listen, "peer_advertise")?,
            peers: self.peers.unwrap_or_default(),
            lanes: self.lanes,
            max_value_bytes: self.max_value_bytes.unwrap_or(Size(DEFAULT_MAX_VALUE_BYTES as u64)),
            max_connections: self.max_connections.unwrap_or(Count(4096)),
            allowed_origins: self.allowed_origins.unwrap_or_default(),
            overlay,
            on_damage: self.on_damage.unwrap_or_default(),
            cache_bytes: self.cache_bytes.unwrap_or(Size(lane.cache as u64)),
            max_move_rate: self.max_move_rate.unwrap_or(Size(4 * GIB)),
            check_interval: self.check_interval.unwrap_or(Span(DAY_MS)),
            check_rate: self.check_rate.unwrap_or(Size(4 * MIB)),
            election_timeout: self.election_timeout.unwrap_or(Span(500)),
            stop_delay: self.stop_delay.unwrap_or(Span(0)),
            await_restore: self.await_restore.unwrap_or_default(),
            log: Log { format: self.log.format.unwrap_or_default(), level: self.log.level.unwrap_or_default() },
            clients,
            tls: self.tls,
            audit_log: self.audit_log,
            console: self.console.unwrap_or(true),
            slow_request_threshold: self.slow_request_threshold.unwrap_or(Span(DEFAULT_SLOW_REQUEST_MS)),
            warnings: self.warnings,
        })
    }
}

fn check_tls(tls: &Tls, clients: Clients) -> Result<(), Error> {
    let policy = tls.initial_policy(clients);
    policy.validate().map_err(Error::Security)?;
    tls.missing_file(&policy).map_or(Ok(()), |(key, hint)| Err(missing(key, hint)))
}

fn missing(key: &'static str, hint: &'static str) -> Error {
    let variable = SETTINGS.iter().find(|(known, _)| *known == key).map_or("", |(_, variable)| variable);
    Error::Missing { key, variable: variable.to_owned(), hint }
}

/// Returns the address to advertise. The default is the listen address, unless that is a wildcard.
fn advertised(given: Option<Address>, listen: SocketAddr, key: &'static str) -> Result<Address, Error> {
    match given {
        Some(address) => Ok(address),
        None if listen.ip().is_unspecified() => {
            Err(missing(key, "it listens on every address, so other hosts need to know which one to connect to"))
        }
        None => Ok(Address(listen.to_string())),
    }
}

impl<const MIN: u64, const MAX: u64> Count<MIN, MAX> {
    /// Returns `None` if the number is out of range.
    pub fn new(number: u64) -> Option<Self> {
        (MIN..=MAX).contains(&number).then_some(Self(number))
    }

    /// Returns the number.
    pub fn get(self) -> u64 {
        self.0
    }

    /// Returns the number, saturating at `usize::MAX`.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl<const MIN: u64, const MAX: u64> Size<MIN, MAX> {
    /// Returns `None` if the size is out of range.
    pub fn new(bytes: u64) -> Option<Self> {
        (MIN..=MAX).contains(&bytes).then_some(Self(bytes))
    }

    /// Returns the size in bytes.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl<const MIN_MS: u64, const MAX_MS: u64> Span<MIN_MS, MAX_MS> {
    /// Returns `None` if the duration is out of range.
    pub fn from_millis(millis: u64) -> Option<Self> {
        (MIN_MS..=MAX_MS).contains(&millis).then_some(Self(millis))
    }

    /// Returns the duration.
    pub fn get(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.0)
    }
}

impl<const MIN: u64, const MAX: u64> FromStr for Count<MIN, MAX> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let plain = text.bytes().all(|byte| byte.is_ascii_digit());
        let number = text.parse().ok().filter(|_| plain);
        number.and_then(Self::new).ok_or_else(|| format!("`{text}` is not a whole number from {MIN} to {MAX}"))
    }
}

impl<const MIN: u64, const MAX: u64> FromStr for Size<MIN, MAX> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = units::size(text).map_err(|error| format!("`{text}` is not a size: {error}"))?;
        let (least, most) = (units::write_size(MIN), units::write_size(MAX));
        Self::new(bytes).ok_or_else(|| format!("`{text}` is not a size from {least} to {most}"))
    }
}

impl<const MIN_MS: u64, const MAX_MS: u64> FromStr for Span<MIN_MS, MAX_MS> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let duration = units::duration(text).map_err(|error| format!("`{text}` is not a duration: {error}"))?;
        let write = |millis| units::write_duration(std::time::Duration::from_millis(millis));
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let refuse = || format!("`{text}` is not a duration from {} to {}", write(MIN_MS), write(MAX_MS));
        Self::from_millis(millis).ok_or_else(refuse)
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.rsplit_once(':').filter(|(host, port)| {
            let plain = port.bytes().all(|byte| byte.is_ascii_digit());
            !host.is_empty() && plain && port.parse::<u16>().is_ok_and(|port| port != 0)
        });
        let printable = text.len() <= 255 && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/');
        match parts {
            Some(_) if printable => Ok(Self(text.to_owned())),
            _ => Err(format!("`{text}` is not an address; it must be host:port, such as node-1.example:7070")),
        }
    }
}

impl FromStr for Addresses {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let addresses = text.split(',').map(str::trim).filter(|address| !address.is_empty());
        addresses.map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}

impl Addresses {
    /// Returns the addresses as strings.
    pub fn to_vec(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        annulus_process::log::filter(text)?;
        Ok(Self(text.to_owned()))
    }
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(format!("`{text}` is not a format; use text or json")),
        }
    }
}

impl FromStr for OnDamage {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "stop" => Ok(Self::Stop),
            "quarantine" => Ok(Self::Quarantine),
            "repair" => Ok(Self::Repair),
            _ => Err(format!("`{text}` is not an action for a damaged volume; use repair, stop or quarantine")),
        }
    }
}

impl Default for Level {
    fn default() -> Self {
        Self("info".to_owned())
    }
}

impl Address {
    /// Returns `host:port`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Level {
    /// Returns the filter directives.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl<const MIN: u64, const MAX: u64> fmt::Display for Count<MIN, MAX> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl<const MIN: u64, const MAX: u64> fmt::Display for Size<MIN, MAX> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&units::write_size(self.0))
    }
}

impl<const MIN_MS: u64, const MAX_MS: u64> fmt::Display for Span<MIN_MS, MAX_MS> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&units::write_duration(self.get()))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_vec().join(","))
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text => "text",
            Self::Json => "json",
        })
    }
}

impl fmt::Display for OnDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stop => "stop",
            Self::Quarantine => "quarantine",
            Self::Repair => "repair",
        })
    }
}

/// A setting that is written as text, or a number.
struct Scalar<T>(std::marker::PhantomData<T>);

impl<T: FromStr<Err = String>> Visitor<'_> for Scalar<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a single value")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }
}

macro_rules! as_text {
    ($([$($generics:tt)*] $type:ty;)*) => {$(
        impl<'de, $($generics)*> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                // YAML would read `off` as a boolean and `1e3` as a number.
                deserializer.deserialize_str(Scalar(std::marker::PhantomData))
            }
        }

        impl<$($generics)*> Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    )*};
}

as_text! {
    [const MIN: u64, const MAX: u64] Size<MIN, MAX>;
    [const MIN_MS: u64, const MAX_MS: u64] Span<MIN_MS, MAX_MS>;
    [] Address;
    [] Level;
    [] LogFormat;
    [] OnDamage;
}

impl<'de, const MIN: u64, const MAX: u64> Deserialize<'de> for Count<MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Scalar(std::marker::PhantomData))
    }
}

impl<const MIN: u64, const MAX: u64> Serialize for Count<MIN, MAX> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0)
    }
}

as_list! {
    Addresses "a list of addresses";
    Origins "a list of origins";
}
