//! `annulus node`: reads the configuration of a member, and runs it.

use std::fmt::Display;
use std::str::FromStr;

use annulus_command::exit::Failure;
use annulus_command::output::Format;
use annulus_files::plain;
use annulus_node::causes::with_causes;
use annulus_node::config::{Config, LogFormat, Partial, Tls};

use crate::args;

/// Runs a member until SIGTERM or SIGINT.
pub(crate) fn run(arguments: args::Node) -> Result<(), Failure> {
    let config = Config::load(arguments.config.as_deref(), flags(&arguments)?)
        .map_err(|error| Failure::Usage(with_causes(&error)))?;
    if arguments.print_config {
        for warning in &config.warnings {
            annulus_command::eprintln!("annulus: warning: {warning}");
        }
        let yaml = serde_yaml::to_string(&config).map_err(|error| Failure::Refused(error.to_string()))?;
        print!("{yaml}");
        return Ok(());
    }
    annulus_member::run(config, arguments.exit_with_stdin)
}

fn flags(arguments: &args::Node) -> Result<Partial, Failure> {
    let mut flags = Partial {
        name: arguments.name.clone(),
        zone: arguments.zone.clone(),
        data: arguments.data.clone(),
        client_listen: parsed("--client-listen", arguments.client_listen.as_deref())?,
        admin_listen: parsed("--admin-listen", arguments.admin_listen.as_deref())?,
        peer_listen: parsed("--peer-listen", arguments.peer_listen.as_deref())?,
        clients: parsed("--clients", arguments.clients.as_deref())?,
        tls: Tls {
            cert: arguments.tls_cert.clone(),
            key: arguments.tls_key.clone(),
            ca: arguments.tls_ca.clone(),
            member_name: arguments.tls_member_name.clone(),
            clients: parsed("--tls-clients", arguments.tls_clients.as_deref())?,
            members: parsed("--tls-members", arguments.tls_members.as_deref())?,
        },
        audit_log: arguments.audit_log.clone(),
        ..Partial::default()
    };
    flags.log.format = arguments.log_format.map(|format| match format {
        Format::Text => LogFormat::Text,
        Format::Json => LogFormat::Json,
    });
    Ok(flags)
}

fn parsed<T: FromStr<Err: Display>>(flag: &str, text: Option<&str>) -> Result<Option<T>, Failure> {
    let parse = |text: &str| {
        text.parse().map_err(|error: T::Err| Failure::Usage(format!("{flag} `{text}`: {}", plain(&error.to_string()))))
    };
    text.map(parse).transpose()
}
