//! `annulus certs`: a CA and its certificates in a folder.
//!
//! It never replaces a CA. It replaces a certificate of another CA only with `--renew`.

mod folder;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::path::Path;

use annulus_command::exit::Failure;
use annulus_command::input;
use annulus_command::output::{self, shell_word};
use annulus_tls::issue::{self, Authority, BACKDATED_S, Pair, Validity};
use annulus_tls::{Certificate, DEFAULT_MEMBER_NAME, operator_name, unix_time};

use crate::args::{Certs, DEFAULT_LIFETIME};
use folder::Folder;

const CA_LIFETIME_S: i64 = 3650 * 24 * 3600;
/// Hosts in the certificate of members that run on this machine.
pub const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A certificate in the folder.
#[derive(Debug)]
pub struct Entry {
    name: String,
    /// `created`, `renewed` or `kept`.
    outcome: &'static str,
    certificate: Certificate,
}

impl Entry {
    /// Whether this run has written the certificate.
    pub fn is_new(&self) -> bool {
        self.outcome != "kept"
    }

    /// Returns the hosts of a member's certificate. They follow the member name.
    pub fn hosts(&self) -> &[String] {
        self.certificate.names.get(1..).unwrap_or_default()
    }

    /// Whether clients accept the certificate at this host.
    pub fn covers(&self, host: &str) -> bool {
        covers(self.hosts(), host)
    }
}

fn covers(hosts: &[String], host: &str) -> bool {
    let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    hosts.iter().any(|name| name == host || Some(name) == wildcard.as_ref())
}

/// Updates the folder, and prints its certificates and their use.
pub fn run(arguments: &Certs) -> Result<(), Failure> {
    let entries = update(arguments, unix_time())?;
    let path = |name: &str| shell_word(&arguments.dir.join(name));
    let row = |Entry { name, outcome, certificate }: &Entry| {
        let expiry = output::date(certificate.not_after_s);
        let fingerprint = format!("{:.8}", certificate.fingerprint);
        vec![path(&format!("{name}.crt")), (*outcome).to_owned(), expiry, fingerprint, certificate.names.join(",")]
    };
    let rows: Vec<_> = entries.iter().map(row).collect();
    let mut out = io::stdout().lock();
    writeln!(out, "{}", output::table(&["file", "result", "expires", "SHA-256", "names"], &[], &rows).join("\n"))?;
    let ca = path("ca.crt");
    let member_name =
        arguments.member_name.as_ref().map(|name| format!(" --tls-member-name {name}")).unwrap_or_default();
    for Entry { name, .. } in entries.iter().filter(|entry| entry.outcome == "created") {
        let (certificate, key) = (path(&format!("{name}.crt")), path(&format!("{name}.key")));
        match name.as_str() {
            "ca" => writeln!(out, "\nKeep {key} secret. Members and clients do not need it.")?,
            "member" => writeln!(
                out,
                "\nStart each member of a new store with:\n  annulus node --clients Authenticated --tls-ca {ca} --tls-cert {certificate} --tls-key {key}{member_name}\n\
                 For an existing store, leave out --clients, and see `annulus security set --help`."
            )?,
            _ => writeln!(
                out,
                "\nUse {name}.crt with:\n  export ANNULUS_CA={ca} ANNULUS_CERT={certificate} ANNULUS_CERT_KEY={key} ANNULUS_TOKEN_FILE="
            )?,
        }
    }
    Ok(())
}

/// Creates the missing certificates, and renews those that are due.
pub fn update(arguments: &Certs, now_s: i64) -> Result<Vec<Entry>, Failure> {
    let folder = Folder::lock(&arguments.dir)?;
    let (authority, ca) = authority(&folder, now_s)?;
    let mut validity = Validity::starting(now_s, i64::try_from(arguments.lifetime.as_secs()).unwrap_or(i64::MAX));
    validity.not_after_s = validity.not_after_s.min(ca.certificate.not_after_s);
    let names = member_names(arguments, folder.read("member")?.as_ref().and_then(parse));
    let issuer = Issuer { folder, authority, now_s, renews_all: arguments.renew };
    let mut entries = vec![
        ca,
        issuer.ensure("member", &names, |ca| ca.member(&names[0], &names, validity))?,
        issuer.ensure("admin", &[operator_name(&names[0])], |ca| ca.operator(&names[0], validity))?,
    ];
    for user in &arguments.users {
        entries.push(issuer.ensure(&format!("user-{user}"), &[], |ca| ca.user(user, validity))?);
    }
    Ok(entries)
}

/// Returns a certificate of the members with the earlier and the `added` hosts. If the folder lacks that, or the certificate of
/// the admin or of `user`, it calls [`update`] with the default options. Otherwise it writes nothing, and needs no `ca.key`.
pub fn add_hosts(dir: &Path, added: &[String], user: &str) -> Result<Entry, Failure> {
    let folder = Folder::lock(dir)?;
    let existing = folder.read("member")?.as_ref().and_then(parse);
    let has_clients = folder.read("admin")?.is_some() && folder.read(&format!("user-{user}"))?.is_some();
    drop(folder);
    let mut hosts = Vec::from_iter(existing.iter().flat_map(|certificate| &certificate.names).skip(1).cloned());
    if let Some(certificate) = existing.filter(|_| has_clients && added.iter().all(|host| covers(&hosts, host))) {
        return Ok(Entry { name: "member".to_owned(), outcome: "kept", certificate });
    }
    for host in added {
        if !covers(&hosts, host) {
            hosts.push(host.clone());
        }
    }
    let lifetime = input::duration(DEFAULT_LIFETIME).expect("the default is valid");
    let (dir, users) = (dir.to_owned(), vec![user.to_owned()]);
    let entries = update(&Certs { dir, hosts, users, renew: false, lifetime, member_name: None }, unix_time())?;
    Ok(entries.into_iter().find(|entry| entry.name == "member").expect("every folder has a member's certificate"))
}

/// Whether the folder has a CA that can issue certificates at this time.
pub fn has_valid_ca(folder: &Path, at_s: i64) -> Result<bool, Failure> {
    Ok(Folder::lock(folder)?.read("ca")?.is_some_and(|pair| check_ca(&pair, at_s).is_ok()))
}

/// Reads the CA, or creates it if both of its files are missing.
fn authority(folder: &Folder, now_s: i64) -> Result<(Authority, Entry), Failure> {
    let (pair, outcome) = match folder.read("ca")? {
        Some(pair) => (pair, "kept"),
        None => {
            let Authority(pair) =
                Authority::new("Annulus CA", Validity::starting(now_s, CA_LIFETIME_S)).map_err(issue_failure)?;
            folder.write("ca", &pair)?;
            (pair, "created")
        }
    };
    let certificate = check_ca(&pair, now_s).map_err(|reason| {
        Failure::Refused(format!(
            "the CA in `{}` can't be used: {reason}.\n  Nothing was changed. To create a new CA, choose another folder.",
            folder.path().display()
        ))
    })?;
    Ok((Authority(pair), Entry { name: "ca".to_owned(), outcome, certificate }))
}

fn check_ca(pair: &Pair, now_s: i64) -> Result<Certificate, String> {
    match parse(pair) {
        None => Err("ca.crt is missing or damaged".to_owned()),
        Some(_) if !pair.is_matching() => Err("ca.key is missing, or does not belong to ca.crt".to_owned()),
        Some(ca) if ca.not_after_s <= now_s => Err(format!("it expired at {}", output::date(ca.not_after_s))),
        Some(ca) => Ok(ca),
    }
}

/// The member name, followed by the hosts.
fn member_names(arguments: &Certs, existing: Option<Certificate>) -> Vec<String> {
    let existing = existing.map(|certificate| certificate.names).unwrap_or_default();
    let member_name = arguments.member_name.as_ref().or(existing.first()).map_or(DEFAULT_MEMBER_NAME, String::as_str);
    let local = LOCAL_HOSTS.map(str::to_owned);
    let hosts = if arguments.hosts.is_empty() { existing.get(1..).unwrap_or(&local) } else { &arguments.hosts };
    std::iter::once(member_name.to_owned()).chain(hosts.iter().filter(|host| *host != member_name).cloned()).collect()
}

struct Issuer {
    folder: Folder,
    authority: Authority,
    now_s: i64,
    renews_all: bool,
}

impl Issuer {
    /// Creates or renews a certificate, unless it already has these `names` and is not due for renewal.
    fn ensure(
        &self,
        name: &str,
        names: &[String],
        issue: impl FnOnce(&Authority) -> Result<Pair, issue::Error>,
    ) -> Result<Entry, Failure> {
        let existing = self.folder.read(name)?;
        if let Some(pair) = existing.as_ref().filter(|_| !self.renews_all) {
            let Some(certificate) = parse(pair).filter(|_| pair.is_signed_by(&self.authority.0.certificate)) else {
                let folder = self.folder.path().display();
                return Err(Failure::Refused(format!(
                    "{name}.crt in `{folder}` is missing, damaged or from another CA; `annulus certs --renew` replaces it and its key"
                )));
            };
            if pair.is_matching() && certificate.names == names && !self.is_due(&certificate) {
                return Ok(Entry { name: name.to_owned(), outcome: "kept", certificate });
            }
        }
        let pair = issue(&self.authority).map_err(issue_failure)?;
        self.folder.write(name, &pair)?;
        let outcome = if existing.is_some() { "renewed" } else { "created" };
        Ok(Entry { name: name.to_owned(), outcome, certificate: parse(&pair).expect("it was just created") })
    }

    fn is_due(&self, Certificate { not_before_s, not_after_s, .. }: &Certificate) -> bool {
        let lifetime_s = not_after_s - not_before_s - BACKDATED_S;
        !(*not_before_s..not_after_s - lifetime_s / 3).contains(&self.now_s)
    }
}

fn parse(pair: &Pair) -> Option<Certificate> {
    Certificate::all_in(pair.certificate.as_bytes()).into_iter().next()
}

fn issue_failure(error: issue::Error) -> Failure {
    Failure::Refused(error.to_string())
}
