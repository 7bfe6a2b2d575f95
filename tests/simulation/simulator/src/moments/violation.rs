//! The failures that the checks of moments report.

use annulus_core::id::MomentId;
use bytes::Bytes;

use crate::txns::TxnId;

/// A violated guarantee for moments.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("moment {0} ended before its expiry time")]
    EndedEarly(MomentId),
    #[error("moment {id}: a read with {how} differs from the first read")]
    ReadsDiffer { id: MomentId, how: String },
    #[error("moment {id}: the version of {key:?} is not below that of the mark")]
    NewerThanMark { id: MomentId, key: Bytes },
    #[error("moment {id} has a part of transaction {txn}: its accounts and key {key} differ")]
    PartOfTxn { id: MomentId, txn: TxnId, key: usize },
    #[error("the moments do not match the history: {0}")]
    History(String),
}
