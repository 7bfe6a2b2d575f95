//! Explains why a caller may not read a keyspace, and how it gets the right.

use std::path::Path;
use std::time::Duration;

use annulus_api::caller::Caller;
use annulus_api::route::Route;
use annulus_client::Client;
use annulus_command::output::shell_word;
use annulus_types::keyspace::Name;
use serde_json::json;

/// Returns the rights of the client's credentials. Members of older releases don't report them.
pub(super) async fn caller(client: &Client) -> Option<Caller> {
    serde_json::from_slice(&client.report(Route::Caller.path(), Duration::ZERO).await.ok()?).ok()
}

/// Returns the prefixes of a keyspace that a caller may read.
pub(super) fn readable<'a>(caller: &'a Caller, keyspace: &str) -> Vec<&'a String> {
    let own = caller.keyspace_keys.read.iter().filter(|_| caller.keyspace.as_deref() == Some(keyspace));
    own.chain(&caller.all_keyspaces.read).collect()
}

/// Returns the message for a denied read.
pub(super) fn for_denial(name: &Name, caller: Option<Caller>) -> String {
    const MORE: &str = "See docs/keyspaces.md#all-keyspaces";
    let Some(caller) = caller else {
        return format!("no access rule allows this read of the keyspace `{name}`.\n  {MORE}");
    };
    let Some(subject) = &caller.subject else {
        return format!(
            "a client without credentials can read only the keyspace `default`, not `{name}`.\n  \
             An administrator can create a user that reads all keyspaces:\n    {}\n    \
             annulus access token create reader --file reader.token\n  \
             Then add --token-file reader.token. A token needs TLS, which docs/security.md describes. `annulus dev --tls` has both.",
            grant("reader")
        );
    };
    let prefixes = readable(&caller, name.as_str());
    let remedy = if !prefixes.is_empty() {
        return format!(
            "in the keyspace `{name}`, `{subject}` may read only the prefixes {prefixes:?}.\n  Results are never filtered, so stay \
             within one of them. {MORE}"
        );
    } else if subject.starts_with("system:serviceaccount:") {
        "A StorageAccess in the store's namespace can allow {keyspace: \"*\", can: [read]}. See docs/keyspaces-kubernetes.md#read-all-keyspaces".to_owned()
    } else if subject.starts_with("system:") {
        format!("This certificate can't get the right. Use the token or the certificate of a user. {MORE}")
    } else {
        format!("An administrator can allow it to read all keyspaces:\n    {}", grant(subject))
    };
    let admin = if caller.admin { " The right `admin` does not include it." } else { "" };
    format!("no access rule gives `{subject}` the keyspace `{name}`.{admin}\n  {remedy}")
}

/// Returns the command that lets a user read all keyspaces.
fn grant(user: &str) -> String {
    let rule = format!(r#"spec: {{subjects: [{{user: {}}}], allow: [{{keyspace: "*", can: [read]}}]}}"#, json!(user));
    let [rule, name] = [rule, format!("{user}-keyspaces")].map(|text| shell_word(Path::new(&text)));
    format!("echo {rule} | annulus access apply --name {name} -f -")
}
