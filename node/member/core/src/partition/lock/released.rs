//! Tokens of recently released locks. A client that lost the response to a release can retry and gets the same
//! response.
//!
//! Later releases remove the records, the lowest tokens first. So some of them stay for longer than [`RELEASED_KEPT_MS`], but are no longer
//! used.

use std::ops::ControlFlow;

use annulus_types::lock::Name;
use bytes::Bytes;

use crate::partition::context::Context;
use crate::partition::record::{RELEASED, ReleasedRecord, released_key};
use crate::partition::table::Error;

/// Time for which a release can be repeated, on the partition's clock.
const RELEASED_KEPT_MS: u64 = 2 * 60 * 1000;
/// Maximum number of records per cleanup. It is several times the number that is added between two cleanups.
const MAX_REMOVED: usize = 64;

/// Records that this entry released a lock.
pub(super) fn remember_released(context: &mut Context<'_>, name: &Name, token: u64) -> Result<(), Error> {
    if removes_old(context.version()) {
        forget_released(context)?;
    }
    let record = ReleasedRecord { released_ms: context.clock_ms(), name: name.bytes().clone() };
    context.put(released_key(token), record.encode());
    Ok(())
}

/// Whether this token of the lock was released recently.
pub(super) fn was_released(context: &Context<'_>, name: &Name, token: u64) -> Result<bool, Error> {
    let record = context.table().read(&released_key(token), ReleasedRecord::decode)?;
    Ok(record.is_some_and(|record| record.name == *name.bytes() && !is_old(context, &record)))
}

fn is_old(context: &Context<'_>, record: &ReleasedRecord) -> bool {
    record.released_ms.saturating_add(RELEASED_KEPT_MS) <= context.clock_ms()
}

fn forget_released(context: &mut Context<'_>) -> Result<(), Error> {
    let (mut old, mut damaged) = (Vec::new(), None);
    context.table().visit_kind(RELEASED, &mut |key, record| {
        match ReleasedRecord::decode(Bytes::copy_from_slice(record)) {
            Ok(record) if is_old(context, &record) && old.len() < MAX_REMOVED => {
                old.push(Bytes::copy_from_slice(key));
                return ControlFlow::Continue(());
            }
            Ok(_) => {}
            Err(source) => damaged = Some(source),
        }
        ControlFlow::Break(())
    })?;
    old.into_iter().for_each(|key| context.delete(key));
    damaged.map_or(Ok(()), |source| Err(context.table().damaged(source)))
}

/// Returns whether the release at `index` also removes old records, which about one in 16 does. The result must be the
/// same on all replicas. The index is hashed because some clients release only at odd indexes.
fn removes_old(index: u64) -> bool {
    index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 60 == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleanup_runs_for_any_spacing_of_releases() {
        for step in 1..=64 {
            let removals = (0..1024).filter(|at| removes_old(5 + at * step)).count();
            assert!((1024 / MAX_REMOVED * 2..256).contains(&removals), "{step}: {removals}");
        }
    }
}
