//! The routes of keys: `/v1/kv` and `/v1/touch`.

pub(super) mod delete_prefix;
pub(super) mod kv;
pub(super) mod scan;
pub(super) mod touch;
