//! The `moment` parameter of reads.

use annulus_core::id::MomentId;
use annulus_core::partition::moment::MOMENT_LEVEL;
use annulus_http::Problem;

use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Parses the id of a moment.
pub(crate) fn parse_id(parameter: &'static str, text: &str) -> Result<MomentId, Problem> {
    text.parse()
        .map_err(|_| query::invalid(parameter, "expected the `id` from `POST /v1/moments`: 16 hexadecimal digits"))
}

/// Parses the `moment` parameter of a read.
pub(crate) async fn moment_parameter<R: Router>(
    edge: &Edge<R>,
    moment: Option<&str>,
    consistency: Option<&str>,
) -> Result<Option<MomentId>, Problem> {
    let Some(moment) = moment else { return Ok(None) };
    if consistency.is_some() {
        return Err(query::invalid("consistency", "it can't be used with `moment`, whose keys never change"));
    }
    let id = parse_id("moment", moment)?;
    edge.check_level(MOMENT_LEVEL, "`moment`").await?;
    Ok(Some(id))
}
