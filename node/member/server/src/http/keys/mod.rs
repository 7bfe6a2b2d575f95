//! The routes of keys: `/v1/kv`, `/v1/batch` and `/v1/touch`.

pub(super) mod batch;
pub(super) mod delete_prefix;
pub(super) mod kv;
pub(super) mod scan;
pub(super) mod touch;
