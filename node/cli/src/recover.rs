//! `annulus members recover`: recovers a store through the member with the newest map.

use annulus_client::admin::Admin;
use annulus_client::{Client, Error};
use annulus_command::exit::Failure;
use annulus_command::recovery::{RECOVERY_TIMEOUT, confirm, interrupted, report};
use annulus_command::troubleshooting;
use tokio::task::JoinSet;

use crate::args;

pub(crate) async fn run(arguments: &args::Recover) -> Result<(), Failure> {
    let admin =
        coordinator(&arguments.connect.client()?).await?.with_deadline(RECOVERY_TIMEOUT.max(arguments.connect.timeout));
    let preview = admin.preview_recovery().await.map_err(|error| match error {
        Error::Refused(problem) if problem.status == 404 => Failure::Refused(
            "the release of the members does not support a recovery; start them with a newer one. Nothing was changed."
                .to_owned(),
        ),
        error => error.into(),
    })?;
    let consequence = "The store never uses their data again.";
    let Some(confirmation) = confirm(&preview, &arguments.confirm, consequence)? else { return Ok(()) };
    let recovered = admin.recover(&confirmation).await.map_err(|error| match error {
        Error::OutcomeUnknown { reason } => interrupted(&reason),
        error => error.into(),
    })?;
    let mut next = "To replace lost members, start them with empty volumes, and run `annulus members add`.".to_owned();
    if preview.recovered_before {
        next.push_str(" Then restore the number of replicas with `annulus members replicas COUNT`.");
    } else if recovered.replication_factor < preview.replication_factor {
        next.push_str(&format!(" Then run `annulus members replicas {}`.", preview.replication_factor));
    }
    report(&preview, &recovered, &next, arguments.confirm.output)
}

/// Finds the member with the newest map. Queries all members concurrently, because most may never respond.
async fn coordinator(client: &Client) -> Result<Admin, Failure> {
    let ring = client.ring().await.map_err(|error| match error {
        Error::Unavailable { .. } => Failure::Unavailable(format!(
            "{error}\n  Nothing was changed. Set --endpoint to a member that is running and still has its data."
        ))
        .see_error(&error),
        error => error.into(),
    })?;
    let mut requests = JoinSet::new();
    for member in &ring.members {
        let (nodes, id, address) = (client.nodes(), member.id, member.admin_address.clone());
        requests.spawn(async move {
            let address = address?;
            match nodes.status(&address).await {
                Ok(status) => (status.id == id).then_some(Ok((status.epoch, address))),
                Err(error) => (error.is_denied() || error.is_tls_failure()).then_some(Err(error)),
            }
        });
    }
    let results: Vec<_> = requests.join_all().await.into_iter().flatten().collect();
    let Some((_, address)) = results.iter().flatten().max() else {
        if let Some(Err(rejected)) = results.first() {
            return Err(rejected.clone().into());
        }
        return Err(Failure::Unavailable(
            "no member responds at its admin address; run the command on the machine of a member. Nothing was changed."
                .to_owned(),
        )
        .see(troubleshooting::CANNOT_CONNECT));
    };
    Ok(client.admin_at([address.as_str()])?)
}
