//! Custom schemas for fields whose Rust type is not specific enough.

use schemars::{Schema, SchemaGenerator, json_schema};

/// Pattern of a Kubernetes quantity.
const QUANTITY: &str = r"^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$";
/// Pattern of a size in `spec.settings`: `64MiB`, or a quantity without the suffixes `m`, `u` and `n`.
const SIZE: &str = r"^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$";

/// A size on disk, such as `10Gi`.
pub(crate) fn quantity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "pattern": QUANTITY, "maxLength": 32 })
}

/// An unchecked object. The API server validates it when the pod is created. Its full schema would take up most of the
/// manifest.
pub(crate) fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// A duration, such as `500ms` or `2s`.
pub(crate) fn duration(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "pattern": r"^[0-9]+(ms|s|m|h|d)$", "maxLength": 32 })
}

/// A size, such as `1.5GiB` or `64Mi`.
pub(crate) fn size(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "pattern": SIZE, "maxLength": 32 })
}

/// The name of a Kubernetes object.
pub(crate) fn object_name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "pattern": r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$", "maxLength": 253 })
}

/// The lifetime of a certificate, such as `90d`.
pub(crate) fn lifetime(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "pattern": r"^[0-9]{1,7}(m|h|d)$" })
}

/// The name of a StorageCluster in the same namespace.
pub(crate) fn cluster_name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "pattern": r"^[a-z]([-a-z0-9]*[a-z0-9])?$", "maxLength": 40 })
}

/// A time in RFC 3339.
pub(crate) fn time(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "format": "date-time" })
}
