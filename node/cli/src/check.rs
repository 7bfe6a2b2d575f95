//! `annulus check`: verifies all replicas now.

use std::cell::RefCell;
use std::sync::Arc;

use annulus_client::admin::Admin;
use annulus_client::check::Check;
use annulus_client::{Client, Error, Ring};
use annulus_command::check::{self, Store};
use annulus_command::exit::Failure;
use annulus_command::integrity::{Findings, Platform};

use crate::args;

/// The admin ports of the members.
struct Members {
    client: Client,
    admin: Admin,
    /// The latest ring that a member has returned.
    ring: RefCell<Arc<Ring>>,
}

/// Runs `annulus check`.
pub(crate) async fn run(arguments: args::Check) -> Result<(), Failure> {
    let client = arguments.connect.client()?;
    let members = Members { admin: client.admin().await?, ring: RefCell::new(client.ring().await?), client };
    check::run(&members, &Platform::Processes, &arguments.options).await
}

impl Store for Members {
    async fn start(&self) -> Result<Check, Failure> {
        self.admin.start_check().await.map_err(failure)
    }

    async fn progress(&self) -> Result<Check, Failure> {
        self.admin.check().await.map_err(failure)
    }

    async fn members(&self) -> Findings {
        if let Ok(fresh) = self.client.fresh_ring().await {
            self.ring.replace(fresh);
        }
        let ring = Arc::clone(&self.ring.borrow());
        Findings::collect(&self.client.nodes(), &ring).await
    }
}

fn failure(error: Error) -> Failure {
    match &error {
        Error::Refused(problem) if problem.status == 404 => check::unsupported(),
        Error::OutcomeUnknown { reason } => {
            Failure::Unavailable(format!("the check may not have started: {reason}\n  Run the command again."))
        }
        _ => error.into(),
    }
}
