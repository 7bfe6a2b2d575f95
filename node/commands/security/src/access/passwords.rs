//! `annulus access password`: passwords for clients of the etcd API. Only their slow hashes are sent to the store.

use std::io::{self, Write};
use std::path::Path;

use annulus_access::{MAX_PASSWORD_BYTES, Password};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::Format;
use annulus_files::load;
use serde_json::json;

use super::text::visible;
use crate::args::{Passwords, RemovePassword, SetPassword, Show};
use crate::policy::Editor;
use crate::rules;

pub(super) async fn run(command: Passwords) -> Result<(), Failure> {
    match command {
        Passwords::Set(arguments) => set(&arguments).await,
        Passwords::List(arguments) => list(&arguments).await,
        Passwords::Remove(arguments) => remove(&arguments).await,
    }
}

/// Returns the only line of a file. Spaces belong to the password.
fn read(file: &Path) -> Result<String, Failure> {
    let text = load(file, 4 * MAX_PASSWORD_BYTES as u64).map_err(|error| Failure::Usage(error.to_string()))?;
    let password = text.trim_end_matches(['\r', '\n']);
    if !(1..=MAX_PASSWORD_BYTES).contains(&password.len()) || password.contains(['\r', '\n']) {
        let reason = format!("--file must have one line with 1 to {MAX_PASSWORD_BYTES} bytes. Nothing was changed.");
        return Err(Failure::Usage(reason));
    }
    Ok(password.to_owned())
}

async fn set(SetPassword { user, file, connect }: &SetPassword) -> Result<(), Failure> {
    let password = Password::new(read(file)?.as_bytes(), rand::random(), Password::DEFAULT_ITERATIONS);
    let editor = Editor::connect(connect).await?;
    let policy =
        editor.change(|full| _ = full.passwords.get_or_insert_default().insert(user.clone(), password.clone()));
    if rules::of_subject(&policy.await?, user).is_empty() {
        eprintln!("annulus: no rule names `{user}` yet; add one with `annulus access apply`");
    }
    Ok(writeln!(io::stdout(), "password of {user} set")?)
}

async fn list(arguments: &Show) -> Result<(), Failure> {
    let passwords = Editor::connect(&arguments.connect).await?.read().await?.passwords.unwrap_or_default();
    Ok(match arguments.output {
        Format::Json => writeln!(io::stdout(), "{}", json!(Vec::from_iter(passwords.keys()))),
        Format::Text => passwords.keys().try_for_each(|user| writeln!(io::stdout(), "{}", visible(user))),
    }?)
}

async fn remove(RemovePassword { user, connect }: &RemovePassword) -> Result<(), Failure> {
    let editor = Editor::connect(connect).await?;
    if editor.read().await?.passwords.is_none_or(|passwords| !passwords.contains_key(user)) {
        return Err(Failure::Refused(format!(
            "`{}` has no password; `annulus access password list` lists the users. Nothing was changed.",
            visible(user)
        )));
    }
    editor.change(|full| full.passwords.iter_mut().for_each(|passwords| _ = passwords.remove(user))).await?;
    Ok(writeln!(io::stdout(), "password of {user} removed")?)
}
