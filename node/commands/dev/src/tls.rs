//! `annulus dev --tls`: the certificates, the administrator's token and the policy of a dev store.
//!
//! The files are in `DIR/tls`, as `annulus certs` creates them. `dev` itself uses the admin certificate, so no change of the rules locks it
//! out. All members start together, so the files can be replaced at a start without an overlap.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus_access::{ClientTls, Clients, FullPolicy, MIN_TOKEN_BYTES, MemberTlsStep, Token};
use annulus_client::{Builder, Client};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::shell_word;
use annulus_security::access::tokens;
use annulus_security::args::{Certs, Settings};
use annulus_security::certs;
use annulus_security::policy::Editor;
use annulus_security::rules::{self, Rules};
use annulus_security::staged_file::{PRIVATE, StagedFile};
use annulus_tls::{DEFAULT_MEMBER_NAME, unix_time};

use crate::layout::Place;

/// Name of the administrator and of its rule.
const ADMIN: &str = "dev-admin";
/// Marks the rules from `--file`, so that they are deleted with their documents.
const FILE_PREFIX: &str = "file:";
const LIFETIME: Duration = Duration::from_hours(365 * 24);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const SETTINGS: Settings = Settings {
    clients: Some(Clients::Authenticated),
    tls_clients: Some(ClientTls::Required),
    tls_members: Some(MemberTlsStep::Required),
};

/// The TLS files of a dev store.
#[derive(Debug)]
pub(crate) struct Tls {
    folder: PathBuf,
    pub(crate) ca: PathBuf,
    pub(crate) token_file: PathBuf,
}

impl Tls {
    /// Renews the certificates. Keeps a valid CA, because clients have it.
    pub(crate) fn prepare(root: &Path) -> Result<Self, Failure> {
        let (folder, now_s) = (root.join("tls"), unix_time());
        let tls = Self { ca: folder.join("ca.crt"), token_file: folder.join("admin.token"), folder };
        if !certs::has_valid_ca(&tls.folder, now_s.saturating_add_unsigned(LIFETIME.as_secs()))? {
            let removed = [&tls.ca, &tls.folder.join("ca.key")].map(|path| fs::remove_file(path).is_ok());
            if removed.contains(&true) {
                eprintln!("annulus: the CA was too old or damaged, and is replaced; users need new certificates");
            }
        }
        let (dir, member_name) = (tls.folder.clone(), Some(DEFAULT_MEMBER_NAME.to_owned()));
        let hosts = certs::LOCAL_HOSTS.map(str::to_owned).into();
        certs::update(&Certs { dir, hosts, users: Vec::new(), renew: true, lifetime: LIFETIME, member_name }, now_s)?;
        Ok(tls)
    }

    /// Variables of the members. The three settings apply until the store has a policy, so a new store is never open.
    pub(crate) fn environment(&self) -> [(String, String); 7] {
        let path = |name| self.folder.join(name).display().to_string();
        let variables = [
            ("ANNULUS_TLS_CA", path("ca.crt")),
            ("ANNULUS_TLS_CERT", path("member.crt")),
            ("ANNULUS_TLS_KEY", path("member.key")),
            ("ANNULUS_TLS_MEMBER_NAME", DEFAULT_MEMBER_NAME.to_owned()),
            ("ANNULUS_CLIENTS", Clients::Authenticated.to_string()),
            ("ANNULUS_TLS_CLIENTS", ClientTls::Required.to_string()),
            ("ANNULUS_TLS_MEMBERS", MemberTlsStep::Required.to_string()),
        ];
        variables.map(|(name, value)| (name.to_owned(), value))
    }

    pub(crate) fn authenticate(&self, builder: Builder) -> Builder {
        builder.ca_file(&self.ca).client_certificate(self.folder.join("admin.crt"), self.folder.join("admin.key"))
    }

    /// Stores the settings, the administrator and the rules of the file. Other rules and tokens stay.
    pub(crate) async fn store_policy(&self, client: &Client, places: &[Place], rules: &Rules) -> Result<(), Failure> {
        let members = places.iter().map(|place| (place.name.clone(), place.admin_address.clone())).collect();
        let (editor, token) = (Editor::at(client.clone(), members, CHANGE_TIMEOUT)?, self.token()?);
        let edit = |full: &mut FullPolicy| {
            let policy = &mut full.policy;
            SETTINGS.step(policy);
            if !policy.tokens.contains(&token) {
                policy.tokens.retain(|other| other.user != ADMIN);
                policy.tokens.push(token.clone());
            }
            rules::allow_everything(full, ADMIN);
            rules::edit(full, |all| {
                all.retain(|name, _| !name.starts_with(FILE_PREFIX));
                all.extend(rules.iter().map(|(name, rule)| (format!("{FILE_PREFIX}{name}"), rule.clone())));
            });
        };
        while !SETTINGS.is_last_step(&editor.change(edit).await?.policy) {}
        Ok(())
    }

    /// Reads the administrator's token, or creates it.
    fn token(&self) -> Result<Token, Failure> {
        let mut secret = fs::read_to_string(&self.token_file).unwrap_or_default();
        if secret.trim().len() < MIN_TOKEN_BYTES {
            secret = tokens::generate();
            StagedFile::write(&self.token_file, &secret, PRIVATE)?.commit()?;
        }
        Ok(Token::new(ADMIN, secret.as_bytes()))
    }

    /// First commands for the user. curl reads the header from stdin, so that the token is not in its command line.
    pub(crate) fn examples(&self, address: &str) -> String {
        let (ca, token_file) = (shell_word(&self.ca), shell_word(&self.token_file));
        format!(
            "  export ANNULUS_ENDPOINT=https://{address} ANNULUS_CA={ca} ANNULUS_TOKEN_FILE={token_file}\n  \
             annulus put greeting hello\n  \
             sed 's/^/Authorization: Bearer /' \"$ANNULUS_TOKEN_FILE\" | curl -H @- --cacert \"$ANNULUS_CA\" https://{address}/v1/kv/greeting\n  \
             annulus access list\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use annulus_tls::Certificate;

    use super::*;

    #[test]
    fn expired_certificates_are_replaced_and_a_valid_ca_is_kept() {
        for (age_years, keeps_ca) in [(2, true), (11, false)] {
            let root = tempfile::tempdir().unwrap();
            let dir = root.path().join("tls");
            let old = Certs {
                dir,
                hosts: Vec::new(),
                users: Vec::new(),
                renew: false,
                lifetime: LIFETIME,
                member_name: None,
            };
            certs::update(&old, unix_time() - age_years * LIFETIME.as_secs().cast_signed()).unwrap();
            let read = |name| Certificate::all_in(&fs::read(old.dir.join(name)).unwrap()).remove(0);
            let ca = read("ca.crt");
            Tls::prepare(root.path()).unwrap();
            assert_eq!(read("ca.crt") == ca, keeps_ca);
            assert!(["member.crt", "admin.crt"].into_iter().all(|name| read(name).not_after_s > unix_time()));
        }
    }
}
