//! `kube plan`: the operator's next step and the store's pending moves.

use std::io::{self, Write};

use annulus_command::exit::Failure;
use annulus_command::plan;

use crate::checks::Checks;
use crate::connect::Server;
use crate::members::Members;
use crate::{args, status};

/// Shows the plan.
pub(crate) async fn run(server: &Server, arguments: &args::Plan) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.selection.cluster.as_deref()).await?;
    let checks = Checks::run(server, &cluster).await;
    let operator_plan = cluster.status.as_ref().and_then(|status| status.plan.as_ref());
    let mut lines = status::corrections(&cluster, &checks);
    if lines.is_empty() {
        lines.push(format!("{}/{}", cluster.namespace, cluster.name));
    }
    match &cluster.status {
        None => lines.push("the operator has not checked it yet".to_owned()),
        Some(_) => lines.extend(status::next(operator_plan)),
    }
    let members = Members::of(server, &cluster);
    match members.plan().await {
        Ok(plan) => {
            let history = if plan.settled { Vec::new() } else { members.history().await.unwrap_or_default() };
            lines.push(String::new());
            lines.extend(plan::text(&plan, plan::reason(&plan, &history), plan::LISTED));
        }
        Err(why) => {
            // Fall back to the operator's summary.
            lines.extend(operator_plan.and_then(status::moves_left));
            lines.extend([String::new(), format!("the store's own plan can't be read: {why}")]);
        }
    }
    let mut out = io::stdout().lock();
    for line in lines {
        writeln!(out, "{line}")?;
    }
    Ok(out.flush()?)
}
