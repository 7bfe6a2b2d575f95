//! Parsers and conversions that all handlers share: parameters, headers, JSON, deadlines and failures. They have no state.

pub(super) mod base64_field;
pub(super) mod condition;
pub(super) mod deadline;
pub(super) mod failure;
pub(super) mod headers;
pub(super) mod json;
pub(super) mod query;
