//! Generates `docs/resources.md` from the schemas of the custom resources.
//!
//! Each object gets a table of its fields. Some defaults and ranges are applied by the operator or by CEL rules, so the
//! schema does not have them. A trailing `Default: …` or `Range: …` in a description therefore takes precedence.

use kube::CustomResourceExt;
use serde_json::Value;

use crate::manifests::unwrap_lines;
use crate::storage_access::StorageAccess;
use crate::storage_backup::StorageBackup;
use crate::storage_backup_schedule::StorageBackupSchedule;
use crate::storage_cluster::StorageCluster;
use crate::storage_keyspace::StorageKeyspace;

const INTRODUCTION: &str = "\
# Resource reference

<!-- Generated from the types in crds/src by `cargo run -p annulus-crds`. Do not edit. -->

All fields of [StorageCluster](#storagecluster), [StorageAccess](#storageaccess), [StorageKeyspace](#storagekeyspace),
[StorageBackup](#storagebackup) and [StorageBackupSchedule](#storagebackupschedule), API version `annulus.dev/v1alpha1`.
`kubectl explain storagecluster.spec` shows the same descriptions. For installation and operation, see [Kubernetes](kubernetes.md).

In headings, `[]` means each item of a list, and `*` means each value of a map.
";

/// Paths and names of embedded Kubernetes types. Kubernetes documents their fields.
const KUBERNETES_TYPES: [(&str, &str); 13] = [
    ("spec.destination.env[]", "EnvVar"),
    ("spec.destination.resources", "ResourceRequirements"),
    ("spec.finalBackup.destination.env[]", "EnvVar"),
    ("spec.finalBackup.destination.resources", "ResourceRequirements"),
    ("spec.podTemplate.affinity", "Affinity"),
    ("spec.podTemplate.env[]", "EnvVar"),
    ("spec.podTemplate.tolerations[]", "Toleration"),
    ("spec.resources", "ResourceRequirements"),
    ("spec.restore.source.env[]", "EnvVar"),
    ("spec.restore.source.resources", "ResourceRequirements"),
    ("spec.standby.from.env[]", "EnvVar"),
    ("spec.standby.from.resources", "ResourceRequirements"),
    ("status.conditions[]", "Condition"),
];

/// Returns the content of `docs/resources.md`, which lists every field of all resources.
pub fn reference_page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for crd in [
        StorageCluster::crd(),
        StorageAccess::crd(),
        StorageKeyspace::crd(),
        StorageBackup::crd(),
        StorageBackupSchedule::crd(),
    ] {
        let kind = &crd.spec.names.kind;
        let version = serde_json::to_value(&crd.spec.versions[0]).expect("a manifest is plain data");
        let schema = &version["schema"]["openAPIV3Schema"];
        page += &format!("\n## {kind}\n\n{}\n", description(schema));
        for path in ["spec", "status"] {
            page += &tables(kind, path, &schema["properties"][path]);
        }
    }
    page
}

/// Returns the table for an object, followed by the tables for its nested objects.
fn tables(kind: &str, path: &str, object: &Value) -> String {
    // Users don't write the status, so its defaults and ranges are of no use to them.
    let is_spec = path.starts_with("spec");
    let header = if is_spec {
        "| Field | Type | Default | Range | Description |\n| --- | --- | --- | --- | --- |"
    } else {
        "| Field | Type | Description |\n| --- | --- | --- |"
    };
    let mut table = format!("\n### {kind} `{path}`\n\n{header}\n");
    let mut nested = String::new();
    for (name, field) in object["properties"].as_object().into_iter().flatten() {
        let type_name = type_name(kind, &format!("{path}.{name}"), field, &mut nested);
        let is_required = object["required"].as_array().is_some_and(|names| names.iter().any(|other| other == name));
        let cells = if is_spec { spec_cells(field, is_required) } else { markdown(&description(field)) };
        table += &format!("| `{name}` | {type_name} | {cells} |\n");
    }
    table + &nested
}

/// Returns the type of a field. If the field contains an object, appends the tables for that object to `nested`.
fn type_name(kind: &str, path: &str, field: &Value, nested: &mut String) -> String {
    if let Some((_, name)) = KUBERNETES_TYPES.iter().find(|(embedded, _)| *embedded == path) {
        format!("Kubernetes `{name}`")
    } else if let Some(item) = field.get("items") {
        format!("list of {}", type_name(kind, &format!("{path}[]"), item, nested))
    } else if field["properties"].is_object() {
        nested.push_str(&tables(kind, path, field));
        format!("[object](#{kind}-{})", path.replace(['.', '[', ']', '*'], "")).to_lowercase()
    } else if let Some(value) = field.get("additionalProperties") {
        format!("map of {}", type_name(kind, &format!("{path}.*"), value, nested))
    } else {
        field["type"].as_str().unwrap_or_else(|| panic!("{path} has no type")).to_owned()
    }
}

/// Returns the cells for the default, the range and the description.
fn spec_cells(field: &Value, is_required: bool) -> String {
    let mut text = description(field);
    let example = take_suffix(&mut text, "Example: ");
    let range = take_suffix(&mut text, "Range: ").unwrap_or_else(|| schema_range(field));
    let default = take_suffix(&mut text, "Default: ").unwrap_or_else(|| match &field["default"] {
        _ if is_required => "required".to_owned(),
        Value::Null | Value::Object(_) => String::new(),
        value => value.to_string(),
    });
    if let Some(example) = example {
        text += &format!(" Example: `{example}`.");
    }
    [default, range, text].map(|cell| markdown(&cell)).join(" | ")
}

fn description(schema: &Value) -> String {
    unwrap_lines(schema["description"].as_str().unwrap_or_default())
}

/// Cuts `text` off before `label`, and returns the part after the label without its final period.
fn take_suffix(text: &mut String, label: &str) -> Option<String> {
    let (before, after) = text.split_once(label)?;
    let suffix = after.strip_suffix('.').unwrap_or(after).to_owned();
    text.truncate(before.trim_end().len());
    Some(suffix)
}

/// Describes the allowed values or the bounds in a field's schema.
fn schema_range(field: &Value) -> String {
    if let Some(values) = field["enum"].as_array().or(field["items"]["enum"].as_array()) {
        return values.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", ");
    }
    let bounds = [
        ("minimum", "maximum", ""),
        ("minLength", "maxLength", " characters"),
        ("minItems", "maxItems", " items"),
        ("minProperties", "maxProperties", " entries"),
    ];
    let range = bounds.into_iter().find_map(|(min, max, unit)| match (field[min].as_f64(), field[max].as_f64()) {
        (Some(min), Some(max)) => Some(format!("{min} to {max}{unit}")),
        (Some(min), None) => Some(format!("at least {min}{unit}")),
        (None, Some(max)) => Some(format!("at most {max}{unit}")),
        (None, None) => None,
    });
    range.unwrap_or_default()
}

/// Converts text to a table cell, and turns paths in `docs/` into links.
fn markdown(text: &str) -> String {
    let link = |word: &str| match word.strip_prefix("docs/") {
        Some(rest) => {
            let page = rest.trim_end_matches(['.', ',']);
            format!("[{page}]({page}){}", &rest[page.len()..])
        }
        None => word.replace('|', "\\|"),
    };
    let lines = text.lines().filter(|line| !line.is_empty());
    lines.map(|line| line.split(' ').map(link).collect::<Vec<_>>().join(" ")).collect::<Vec<_>>().join("<br>")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_description_overrides_the_default_and_range_of_the_schema() {
        let mut field = json!({"description": "Size.", "default": 3, "minimum": 1.0, "maximum": 7.0});
        assert_eq!(spec_cells(&field, false), "3 | 1 to 7 | Size.");
        field["description"] = json!("Size. Default:\n1.5Gi. Range: 1Gi to 2Gi. Example: 2Gi.");
        assert_eq!(spec_cells(&field, false), "1.5Gi | 1Gi to 2Gi | Size. Example: `2Gi`.");
    }

    #[test]
    fn a_cell_is_one_line_with_links_and_escaped_pipes() {
        assert_eq!(markdown("a|b\n\n- See docs/keys.md."), "a\\|b<br>- See [keys.md](keys.md).");
    }

    #[test]
    fn expands_nested_objects_except_kubernetes_types() {
        let page = reference_page();
        for expected in [
            "| `size` | string | 10Gi | 64Mi to 1Pi | ",
            "| `subjects` | list of [object](#storageaccess-specsubjects) | required | 1 to 64 items | ",
            "### StorageCluster `spec.access.limits.*[]`",
            "### StorageCluster `status.members[].disk`",
        ] {
            assert!(page.contains(expected), "{expected}");
        }
        for (path, name) in KUBERNETES_TYPES {
            assert!(page.contains(&format!("Kubernetes `{name}`")) && !page.contains(&format!("`{path}`\n")), "{path}");
        }
    }
}
