//! `annulus security`: shows and changes which connections a store accepts.

use std::io::{self, Write};

use annulus_access::{Clients, MemberTlsStep, Policy};
use annulus_command::connect::Connect;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::Format;
use annulus_tls::unix_time;
use serde_json::json;

use crate::args::{self, SecurityCommand, Settings, Show};
use crate::policy::Editor;
use crate::reports::{Reports, settings_text};
use crate::rules;

/// Shows or changes the settings.
pub async fn run(arguments: args::Security) -> Result<(), Failure> {
    match arguments.command {
        None => show(&arguments.show).await,
        Some(SecurityCommand::Set { settings, connect }) => set(settings, &connect).await,
    }
}

async fn show(arguments: &Show) -> Result<(), Failure> {
    let editor = Editor::connect(&arguments.connect).await?;
    let full = editor.read().await?;
    let (version, rules, Policy { clients, tls, tokens, .. }) = (full.version, rules::of(&full), full.policy);
    let reports = Reports::collect(&editor.client.nodes(), &*editor.client.ring().await?).await;
    let (rules, tokens, warnings) = (rules.len(), tokens.len(), reports.warnings(version, unix_time()));
    let mut out = io::stdout().lock();
    if arguments.output == Format::Json {
        let shown = json!({
            "version": version, "clients": clients, "tls": tls, "rules": rules, "tokens": tokens,
            "members": reports.to_json(), "warnings": warnings,
        });
        return Ok(writeln!(out, "{shown}")?);
    }
    writeln!(out, "{}\npolicy version: {version}, rules: {rules}, tokens: {tokens}", settings_text(clients, tls))?;
    writeln!(out, "\n{}", reports.table().join("\n"))?;
    if clients == Clients::Open {
        writeln!(out, "\nThe store is open: every client can read and change all keys and locks.")?;
    }
    Ok(warnings.iter().try_for_each(|warning| writeln!(out, "\n{warning}"))?)
}

async fn set(settings: Settings, connect: &Connect) -> Result<(), Failure> {
    let editor = Editor::connect(connect).await?;
    check(settings, editor.read().await?.policy, editor.client.uses_tls())?;
    let (has_rules, policy) = loop {
        let full = editor.change(|full| settings.step(&mut full.policy)).await?;
        if settings.is_last_step(&full.policy) {
            break (!rules::of(&full).is_empty(), full.policy);
        }
        eprintln!("tls.members: {}", full.policy.tls.members);
    };
    if policy.clients == Clients::Authenticated && !has_rules {
        eprintln!(
            "annulus: the store has no rules, so no client can use keys or locks; add rules with `annulus access apply`"
        );
    }
    Ok(writeln!(io::stdout(), "{}", settings_text(policy.clients, policy.tls))?)
}

/// Rejects invalid target settings before the first step changes anything.
fn check(settings: Settings, mut policy: Policy, uses_tls: bool) -> Result<(), Failure> {
    let target = settings.tls_members.unwrap_or(policy.tls.members);
    let is_final = std::mem::replace(&mut policy.tls.members, target) == MemberTlsStep::Required;
    settings.step(&mut policy);
    let reason = match (target, policy.validate()) {
        (step, _) if is_final && step != MemberTlsStep::Required => "`tls.members: Required` can't be reverted".to_owned(),
        (_, Err(invalid)) => invalid.to_string(),
        (MemberTlsStep::Required, _) if !uses_tls => {
            "--tls-members Required needs the identity of an admin: add --ca, --cert and --cert-key (see `annulus certs`)".to_owned()
        }
        _ => return Ok(()),
    };
    Err(Failure::Refused(format!("{reason}. Nothing was changed.")))
}

impl Settings {
    /// Takes the next step of `tls.members`. The other settings depend on it, so they change with the last step.
    pub fn step(self, policy: &mut Policy) {
        policy.tls.members = policy.tls.members.towards(self.tls_members.unwrap_or(policy.tls.members));
        if self.is_last_step(policy) {
            policy.clients = self.clients.unwrap_or(policy.clients);
            policy.tls.clients = self.tls_clients.unwrap_or(policy.tls.clients);
        }
    }

    /// Returns whether `tls.members` needs no further step.
    pub fn is_last_step(self, policy: &Policy) -> bool {
        self.tls_members.is_none_or(|target| policy.tls.members.towards(target) == policy.tls.members)
    }
}

#[cfg(test)]
mod tests {
    use annulus_access::{ClientTls, Tls};

    use super::*;

    fn all_policies() -> impl Iterator<Item = Policy> {
        let tls = ClientTls::ALL
            .iter()
            .flat_map(|&clients| MemberTlsStep::ALL.iter().map(move |&members| Tls { clients, members }));
        tls.flat_map(|tls| Clients::ALL.iter().map(move |&clients| Policy { clients, tls, ..Policy::default() }))
    }

    #[test]
    fn accepted_settings_are_reached_in_at_most_three_valid_steps() {
        for start in all_policies().filter(|policy| policy.validate().is_ok()) {
            for target in all_policies() {
                let Policy { clients, tls, .. } = target;
                let settings =
                    Settings { clients: Some(clients), tls_clients: Some(tls.clients), tls_members: Some(tls.members) };
                let mut policy = start.clone();
                let all_valid = (0..3).all(|_| {
                    let before = policy.tls.members;
                    settings.step(&mut policy);
                    policy.validate_after(before).is_ok()
                });
                assert_eq!(
                    check(settings, start.clone(), true).is_ok(),
                    all_valid && policy == target,
                    "{start:?} {target:?}"
                );
            }
        }
    }
}
