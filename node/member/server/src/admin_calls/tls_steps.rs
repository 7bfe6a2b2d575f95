//! Whether all members are ready for the next step to mutual TLS.
//!
//! ```text
//!  Off ◀──▶ Accept ◀──▶ Connect ───▶ Required
//! ```
//!
//! # Invariants
//!
//! No TLS step starts before all members have finished the previous one. Before each step to the right, every member
//! must respond over mutual TLS, and have the current step in effect. Before the last step, no member may have a plain
//! link.

use annulus_access::{MemberSecurity, MemberTlsStep};
use annulus_core::map::{Map, Member};
use futures_util::{StreamExt, stream};

use super::identify;
use crate::security::Security;

const CONCURRENCY: usize = 128;

/// One sentence for each member that can't leave the step `current` yet.
pub(crate) async fn obstacles(security: &Security, map: &Map, current: MemberTlsStep) -> Vec<String> {
    let Some(tls) = security.tls() else {
        return vec![
            "this member has no certificate; start all members with --tls-cert, --tls-key and --tls-ca".to_owned(),
        ];
    };
    let obstacle_of = async |member: &Member| {
        let status = identify::security(tls, member).await;
        status.and_then(|status| check(&status, current)).err().map(|reason| format!("{}: {reason}", member.name))
    };
    stream::iter(&map.members).map(obstacle_of).buffered(CONCURRENCY).filter_map(std::future::ready).collect().await
}

fn check(member: &MemberSecurity, current: MemberTlsStep) -> Result<(), String> {
    if let Some(problem) = &member.problem {
        return Err(problem.clone());
    }
    if member.tls.members < current {
        return Err(format!("it has not applied the step {current} yet"));
    }
    if current == MemberTlsStep::Connect && member.plain_links > 0 {
        return Err("some of its links do not use TLS yet".to_owned());
    }
    Ok(())
}
