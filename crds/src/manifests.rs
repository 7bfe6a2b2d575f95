//! The manifests of the custom resources, generated from their types.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::CustomResourceExt;
use serde_json::json;

use crate::storage_access::StorageAccess;
use crate::storage_backup::StorageBackup;
use crate::storage_backup_schedule::StorageBackupSchedule;
use crate::storage_cluster::StorageCluster;
use crate::storage_keyspace::StorageKeyspace;

/// The annotation with which Helm keeps a resource when its release is uninstalled. Deleting the definition would delete all
/// StorageClusters.
const KEEP: &str = "helm.sh/resource-policy";
/// Names of the fields that have a large type of Kubernetes.
const EMBEDDED: [&str; 2] = ["env", "resources"];

/// Returns the file name and YAML manifest of each custom resource. The files are in this crate's directory.
pub fn manifests() -> Vec<(&'static str, String)> {
    vec![
        ("storagecluster.yaml", yaml(&completed(StorageCluster::crd()))),
        ("storageaccess.yaml", yaml(&completed(StorageAccess::crd()))),
        ("storagebackup.yaml", yaml(&completed(StorageBackup::crd()))),
        ("storagebackupschedule.yaml", yaml(&completed(StorageBackupSchedule::crd()))),
        ("storagekeyspace.yaml", yaml(&completed(StorageKeyspace::crd()))),
    ]
}

/// Returns the repository path and content of each template of the chart `annulus-crds`. The manifests are templates
/// because Helm never upgrades the files in a chart's `crds/`.
pub fn chart_templates() -> Vec<(&'static str, String)> {
    vec![
        ("charts/annulus-crds/templates/storageclusters.yaml", template(StorageCluster::crd())),
        ("charts/annulus-crds/templates/storageaccesses.yaml", template(StorageAccess::crd())),
        ("charts/annulus-crds/templates/storagebackups.yaml", template(StorageBackup::crd())),
        ("charts/annulus-crds/templates/storagebackupschedules.yaml", template(StorageBackupSchedule::crd())),
        ("charts/annulus-crds/templates/storagekeyspaces.yaml", template(StorageKeyspace::crd())),
    ]
}

fn template(crd: CustomResourceDefinition) -> String {
    let mut crd = completed(crd);
    crd.metadata.annotations.get_or_insert_default().insert(KEEP.to_owned(), "keep".to_owned());
    let template = yaml(&crd);
    assert!(!template.contains("{{"), "a description contains double braces, which Helm would evaluate");
    template
}

fn yaml(crd: &CustomResourceDefinition) -> String {
    let text = serde_yaml::to_string(crd).expect("a manifest is plain data");
    // kubectl and Helm read YAML 1.1, in which Off without quotes is a boolean.
    text.replace("- Off\n", "- 'Off'\n").replace("default: Off\n", "default: 'Off'\n")
}

/// Converts the descriptions for `kubectl explain`, which shows them as plain text. Gives new resources a status with
/// generation 0, because kstatus takes a resource without a status for healthy.
fn completed(mut crd: CustomResourceDefinition) -> CustomResourceDefinition {
    for version in &mut crd.spec.versions {
        if let Some(schema) = version.schema.as_mut().and_then(|schema| schema.open_api_v3_schema.as_mut()) {
            convert_descriptions(schema, false);
            let status = schema.properties.as_mut().and_then(|properties| properties.get_mut("status"));
            status.expect("each resource has a status").default = Some(JSON(json!({"observedGeneration": 0})));
        }
    }
    crd
}

/// Within the embedded types of Kubernetes, keeps only the first sentence. `kubectl explain pod` has the others, and `kubectl apply` limits the
/// size of a manifest.
fn convert_descriptions(schema: &mut JSONSchemaProps, shortens: bool) {
    convert_children(schema, shortens);
    if let Some(description) = &mut schema.description {
        *description = unwrap_lines(description).replace('`', "'");
        if let Some(end) = description.find(". ").into_iter().chain(description.find(".\n")).min().filter(|_| shortens)
        {
            description.truncate(end + 1);
        }
    }
}

fn convert_children(schema: &mut JSONSchemaProps, shortens: bool) {
    for (name, child) in schema.properties.iter_mut().flatten() {
        if EMBEDDED.contains(&name.as_str()) {
            convert_children(child, true);
        }
        convert_descriptions(child, shortens);
    }
    match &mut schema.items {
        Some(JSONSchemaPropsOrArray::Schema(items)) => convert_descriptions(items, shortens),
        Some(JSONSchemaPropsOrArray::Schemas(items)) => {
            items.iter_mut().for_each(|it| convert_descriptions(it, shortens))
        }
        None => {}
    }
    if let Some(JSONSchemaPropsOrBool::Schema(additional)) = &mut schema.additional_properties {
        convert_descriptions(additional, shortens);
    }
}

/// Joins the wrapped lines of a doc comment, because `kubectl explain` wraps text at its own width. Keeps paragraphs and
/// list items on separate lines.
pub(crate) fn unwrap_lines(description: &str) -> String {
    let unwrap = |paragraph: &str| {
        let mut text = String::new();
        for line in paragraph.lines().map(str::trim) {
            if !text.is_empty() {
                text.push(if line.starts_with("- ") { '\n' } else { ' ' });
            }
            text.push_str(line);
        }
        text
    };
    description.split("\n\n").map(unwrap).collect::<Vec<_>>().join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unwrapping_keeps_paragraphs_and_list_items() {
        assert_eq!(unwrap_lines("a\nb\n\n- c\n  d\n- e\n\nf"), "a b\n\n- c d\n- e\n\nf");
    }
}
