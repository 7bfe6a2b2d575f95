//! Schemas of single fields that their Rust types do not determine.

use schemars::{Schema, SchemaGenerator, json_schema};

/// The pattern of a quantity of Kubernetes.
const QUANTITY: &str = r"^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$";
/// The pattern of a size in settings: our notation, or a quantity that is not in thousandths.
const SIZE: &str = r"^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$";

/// A size on disk, such as `10Gi`.
pub(crate) fn quantity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "pattern": QUANTITY, "maxLength": 32 })
}

/// An object of a Kubernetes type that the API server checks when the pod is made: spelled out, it would be most of the manifest.
pub(crate) fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// A duration as our configuration writes it.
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

/// Grants by namespace. The API server needs both bounds to estimate the cost of the grants' rules.
pub(crate) fn limits(generator: &mut SchemaGenerator) -> Schema {
    let grant = generator.subschema_for::<crate::storage_access::Grant>();
    json_schema!({ "type": "object", "maxProperties": 128, "additionalProperties": { "type": "array", "maxItems": 64, "items": grant } })
}
