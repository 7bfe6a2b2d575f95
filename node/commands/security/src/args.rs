//! Arguments of `certs`, `access` and `security`.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use annulus_access::{Can, ClientTls, Clients, MemberTlsStep, Subject, check_user_name};
use annulus_command::connect::Connect;
use annulus_command::input;
use annulus_command::output::Format;
use clap::{Args, Subcommand};

/// Lifetime of the certificates of members and users.
pub(crate) const DEFAULT_LIFETIME: &str = "365d";

/// Arguments of `certs`.
#[derive(Debug, Args)]
#[command(
    after_help = "Creates the missing files in DIR, each as NAME.crt and NAME.key: ca, member (for all members), admin \
                        (admin requests, but no keys or locks) and user-NAME. Run it again to renew the certificates that \
                        are past two thirds of their lifetime. The CA is valid for 10 years, and is never replaced.\n\n\
                        Keep ca.key off the members: it can create any identity. Members and clients load renewed files without \
                        a restart."
)]
pub struct Certs {
    /// Folder for the certificates and keys
    #[arg(long, default_value = "certs", value_name = "DIR")]
    pub dir: PathBuf,
    /// DNS names and IP addresses of all members, separated by commas; they replace the previous ones
    /// [default: as in member.crt, or localhost,127.0.0.1,::1]
    #[arg(long, value_delimiter = ',', value_name = "HOST,…", value_parser = host)]
    pub hosts: Vec<String>,
    /// Also create a client certificate for this user; can be repeated
    #[arg(long = "user", value_name = "NAME", value_parser = certified_user)]
    pub users: Vec<String>,
    /// Renew the certificates of the members, the admin and the named users now
    #[arg(long)]
    pub renew: bool,
    /// Lifetime of new certificates
    #[arg(long, default_value = DEFAULT_LIFETIME, value_parser = input::duration, value_name = "DURATION")]
    pub lifetime: Duration,
    /// The members' --tls-member-name [default: as in member.crt, or member.annulus.internal]
    #[arg(long, value_name = "NAME", value_parser = dns_name)]
    pub member_name: Option<String>,
}

/// Arguments of a command that only shows a result.
#[derive(Debug, Args)]
pub struct Show {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

/// Subcommands of `access`.
#[derive(Debug, Subcommand)]
#[command(
    after_help = "These commands need the right `admin`. A change returns when all reachable members have applied it. In \
                        Kubernetes, use `kubectl apply` instead: the operator overwrites other changes."
)]
pub enum Access {
    /// Create or replace rules from StorageAccess documents
    Apply(Apply),
    /// List the rules and their limits
    List(Show),
    /// Delete rules
    Delete(DeleteRules),
    /// Check whether the rules give a subject a right; exits with 0 if they do, and with 1 if not
    Check(Check),
    /// Limit the bytes and keys under a prefix, or list the quotas
    Quota(SetQuota),
    /// Limit the requests per second of a subject, or list these limits
    Rate(SetRate),
    /// Record who writes and deletes the keys under a prefix, or list the audited prefixes
    Audit(SetAudit),
    /// Create, list and revoke tokens of users
    #[command(subcommand)]
    Token(Tokens),
    /// Set, list and remove the passwords with which clients of the etcd API log in
    #[command(subcommand)]
    Password(Passwords),
}

/// Arguments of `access apply`.
#[derive(Debug, Args)]
#[command(
    after_help = "Each document replaces the rule of the same name. Documents of other kinds are skipped. `keys` and \
                        `locks` are prefixes without wildcards, and \"\" means all. `keyspace` is the exact name of \
                        the subjects' only keyspace, or \"*\" for all keyspaces. It can have `keys`. Example:\n\n  \
                        spec:\n    subjects: [{user: alice}]\n    allow:\n      - {keys: orders/, can: [read, write]}\n      \
                        - {locks: orders-, can: [hold, inspect]}\n      - {keyspace: orders, can: [read, write]}\n    \
                        limits:\n      requestsPerSecond: 500\n      quotas: [{keys: orders/, maxBytes: 1GiB, maxKeys: 100000}]"
)]
pub struct Apply {
    /// File with the documents; - reads stdin
    #[arg(long, short, value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Rule name for a document without metadata.name [default: the file name without its extension]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Skip documents with another spec.cluster; required if the file names several
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

/// Arguments of `access delete`.
#[derive(Debug, Args)]
pub struct DeleteRules {
    /// Names of the rules
    #[arg(required = true, value_name = "RULE")]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

/// Arguments of `access check`.
#[derive(Debug, Args)]
pub struct Check {
    /// A user, or system:serviceaccount:NAMESPACE:NAME
    pub(crate) subject: String,
    /// read, write, hold, inspect, admin or metrics
    pub(crate) right: Can,
    /// Key or lock name; omit it for admin and metrics
    pub(crate) name: Option<OsString>,
    /// Check the right in this keyspace; without a key, on all of it
    #[arg(long, value_name = "NAME")]
    pub(crate) keyspace: Option<String>,
    #[command(flatten)]
    pub(crate) show: Show,
}

/// Arguments of `access quota`.
#[derive(Debug, Args)]
#[command(
    after_help = "A quota applies to every client, also in an open store. Beyond it, reads and deletes continue. A limit that \
                  you omit stays as it is. If several rules limit a prefix, the smallest limit applies. `annulus usage` shows \
                  the use. Example: annulus access quota orders/ --bytes 1GiB --keys 100000"
)]
pub struct SetQuota {
    /// Prefix of keys; "" means all. Without other arguments, lists the quotas that overlap it
    #[arg(value_parser = prefix)]
    pub(crate) prefix: Option<String>,
    /// Maximum size of the keys and their values, without replication
    #[arg(long, value_parser = input::size, value_name = "SIZE", requires = "prefix")]
    pub(crate) bytes: Option<u64>,
    /// Maximum number of keys
    #[arg(long, value_name = "COUNT", requires = "prefix")]
    pub(crate) keys: Option<u64>,
    /// Remove the quota
    #[arg(long, requires = "prefix", conflicts_with_all = ["bytes", "keys"])]
    pub(crate) remove: bool,
    #[command(flatten)]
    pub(crate) show: Show,
}

/// Arguments of `access rate`.
#[derive(Debug, Args)]
#[command(
    after_help = "If several rules limit a subject, the smallest limit applies. Example: annulus access rate alice 100"
)]
pub struct SetRate {
    /// A user, or system:serviceaccount:NAMESPACE:NAME. Without other arguments, lists its limits
    #[arg(value_parser = subject)]
    pub(crate) subject: Option<Subject>,
    /// Maximum requests per second
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000_000))]
    pub(crate) requests_per_second: Option<u32>,
    /// Remove the limit
    #[arg(long, requires = "subject", conflicts_with = "requests_per_second")]
    pub(crate) remove: bool,
    #[command(flatten)]
    pub(crate) show: Show,
}

/// Arguments of `access audit`.
#[derive(Debug, Args)]
#[command(
    after_help = "It also works in an open store. `annulus audit KEY` shows the records. They contain no values."
)]
pub struct SetAudit {
    /// Prefix of keys; "" means all
    #[arg(value_parser = prefix)]
    pub(crate) prefix: Option<String>,
    /// The prefix is in this keyspace
    #[arg(long, value_name = "NAME", requires = "prefix")]
    pub(crate) keyspace: Option<String>,
    /// Stop auditing the prefix
    #[arg(long, requires = "prefix")]
    pub(crate) remove: bool,
    #[command(flatten)]
    pub(crate) show: Show,
}

/// Subcommands of `access token`.
#[derive(Debug, Subcommand)]
pub enum Tokens {
    /// Create a token. It is shown only once: the store keeps only its hash
    Create(CreateToken),
    /// List the users, ids and expiry of the tokens
    List(Show),
    /// Revoke tokens of a user immediately
    Revoke(RevokeTokens),
}

/// Arguments of `access token create`.
#[derive(Debug, Args)]
#[command(
    after_help = "To rotate a token without failed requests: annulus access token create alice --file alice.token --overlap 1h"
)]
pub struct CreateToken {
    /// The user that the token identifies
    #[arg(value_parser = user)]
    pub(crate) user: String,
    /// Write the token to this file instead of stdout; only its owner can read it
    #[arg(long, short, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Lifetime of the token [default: unlimited]
    #[arg(long, value_parser = input::duration, value_name = "DURATION")]
    pub(crate) lifetime: Option<Duration>,
    /// Let the user's other tokens expire after this time [default: they stay valid]
    #[arg(long, value_parser = input::duration, value_name = "DURATION")]
    pub(crate) overlap: Option<Duration>,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

/// Arguments of `access token revoke`.
#[derive(Debug, Args)]
pub struct RevokeTokens {
    /// User whose tokens to revoke
    pub(crate) user: String,
    /// Only the token with this id [default: all tokens of the user]
    #[arg(long)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

/// Subcommands of `access password`.
#[derive(Debug, Subcommand)]
pub enum Passwords {
    /// Set or replace the password of a user. The store keeps only a slow hash
    Set(SetPassword),
    /// List the users that have a password
    List(Show),
    /// Remove the password of a user, and end its logins immediately
    Remove(RemovePassword),
}

/// Arguments of `access password set`.
#[derive(Debug, Args)]
pub struct SetPassword {
    /// The user that the password identifies
    #[arg(value_parser = user)]
    pub(crate) user: String,
    /// File with the password; - reads stdin
    #[arg(long, short, value_name = "FILE")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

/// Arguments of `access password remove`.
#[derive(Debug, Args)]
pub struct RemovePassword {
    /// User whose password to remove
    pub(crate) user: String,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

/// Arguments of `security`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Security {
    #[command(subcommand)]
    pub(crate) command: Option<SecurityCommand>,
    #[command(flatten)]
    pub(crate) show: Show,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SecurityCommand {
    /// Change the security settings of a running store
    #[command(
        after_help = "Start all members with certificates first (`annulus certs`). --tls-members changes one step at a time, \
                            and each step waits up to --timeout for the members. Repeat an interrupted command to continue. In \
                            Kubernetes, change spec.security and spec.tls instead."
    )]
    Set {
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        connect: Connect,
    },
}

/// Target values of the security settings. A missing one stays as it is.
#[derive(Debug, Clone, Copy, Args)]
#[group(required = true, multiple = true)]
pub struct Settings {
    /// Open, or Authenticated: clients need credentials, and the rules apply
    #[arg(long, value_name = "MODE")]
    pub clients: Option<Clients>,
    /// TLS on the client port: Off, Optional or Required
    #[arg(long, value_name = "MODE")]
    pub tls_clients: Option<ClientTls>,
    /// Mutual TLS on the peer and admin ports: Off, Accept, Connect or Required. Required can't be reverted
    #[arg(long, value_name = "STEP")]
    pub tls_members: Option<MemberTlsStep>,
}

fn user(name: &str) -> Result<String, String> {
    check_user_name(name).map(|()| name.to_owned())
}

/// Reads a prefix in the form in which `top` and `usage` print it.
fn prefix(text: &str) -> Result<String, String> {
    String::from_utf8(input::name(text.as_ref()))
        .map_err(|_| "a prefix in the policy must be UTF-8; use a shorter one".to_owned())
}

fn subject(name: &str) -> Result<Subject, String> {
    match name.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':')) {
        Some((namespace, name)) => Ok(Subject::service_account(namespace, name)),
        None => user(name).map(Subject::user),
    }
}

/// The name is part of a file name, and a common name has at most 64 characters.
fn certified_user(name: &str) -> Result<String, String> {
    if name.len() > 64 || name.contains('/') {
        return Err("the name in a certificate must have at most 64 bytes, without `/`".to_owned());
    }
    user(name)
}

fn host(text: &str) -> Result<String, String> {
    let text = text.trim();
    match (text.trim_matches(['[', ']']).parse::<IpAddr>(), text.strip_prefix("*.")) {
        (Ok(address), _) => Ok(address.to_string()),
        (_, Some(domain)) => Ok(format!("*.{}", dns_name(domain)?)),
        _ => dns_name(text),
    }
}

fn dns_name(text: &str) -> Result<String, String> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if text.len() > 253 || !text.split('.').all(is_label) || text.parse::<IpAddr>().is_ok() {
        return Err("write a name without a scheme or a port, such as node-1.example.com".to_owned());
    }
    Ok(text.to_ascii_lowercase())
}
