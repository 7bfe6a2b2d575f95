//! The role of the store in `annulus status`.

use annulus_api::role::{Role, RoleState};
use annulus_backup::format_time;
use annulus_command::exit::Failure;
use annulus_command::output::span;
use serde_json::{Value, json};

use crate::backup::standby::age;

/// Returns the field `role` of the JSON output.
pub(crate) fn to_json(state: &RoleState) -> Value {
    let point = state.point.as_ref();
    json!({
        "name": state.role, "primary": point.map(|point| point.store), "point": point.map(|point| format_time(point.time_ms)),
        "lag_seconds": point.map(|point| age(point.time_ms).as_secs_f64()),
    })
}

/// Describes a standby. A primary needs no line, and [`check`] reports the other roles.
pub(crate) fn line(state: &RoleState) -> Option<String> {
    (state.role == Role::Standby).then(|| match &state.point {
        Some(point) => {
            let (time, lag) = (format_time(point.time_ms), span(age(point.time_ms)));
            format!("standby of {}: the last point is of {time}, {lag} ago", point.store.0)
        }
        None => format!("standby without a point: the first copy has {} so far", indicatif::BinaryBytes(state.bytes)),
    })
}

/// Fails if the store has stopped its writes, and is not a standby.
pub(crate) fn check(state: &RoleState) -> Result<(), Failure> {
    let reason = match state.role {
        Role::Primary | Role::Standby => return Ok(()),
        Role::HandingOver => "it hands over. Promote its standby, or run `annulus standby hand-over URL --cancel`.",
        Role::HandedOver => {
            "it has handed over to its standby. `annulus standby follow URL` makes it a standby of that store."
        }
        Role::Replaced => {
            "its standby was promoted without its last writes. Back them up to another URL, then run `annulus standby follow URL`."
        }
    };
    Err(Failure::Unavailable(format!("the store rejects writes, because {reason}")).see("not-primary"))
}
