//! The manifests of the custom resources, generated from their types.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::CustomResourceExt;

use crate::{StorageAccess, StorageCluster};

/// The annotation with which Helm keeps a resource when its release is uninstalled. Deleting the definition would delete all
/// StorageClusters.
const KEEP: &str = "helm.sh/resource-policy";

/// The manifests of all custom resources as YAML documents, with the names of their files in this crate's folder.
pub fn manifests() -> Vec<(&'static str, String)> {
    vec![
        ("storagecluster.yaml", yaml(&tidied(StorageCluster::crd()))),
        ("storageaccess.yaml", yaml(&tidied(StorageAccess::crd()))),
    ]
}

/// The same manifests as templates of the chart `annulus-crds`, with the paths of their files in the repository. They are templates
/// because Helm never upgrades the files in a chart's `crds/`.
pub fn chart_templates() -> Vec<(&'static str, String)> {
    vec![
        ("charts/annulus-crds/templates/storageclusters.yaml", template(StorageCluster::crd())),
        ("charts/annulus-crds/templates/storageaccesses.yaml", template(StorageAccess::crd())),
    ]
}

fn template(crd: CustomResourceDefinition) -> String {
    let mut crd = tidied(crd);
    crd.metadata.annotations.get_or_insert_default().insert(KEEP.to_owned(), "keep".to_owned());
    let template = yaml(&crd);
    assert!(!template.contains("{{"), "Helm would take this for a call: a description has two braces");
    template
}

fn yaml(crd: &CustomResourceDefinition) -> String {
    let text = serde_yaml::to_string(crd).expect("a manifest is plain data");
    // kubectl and Helm read YAML 1.1, in which Off without quotes is a boolean.
    text.replace("- Off\n", "- 'Off'\n").replace("default: Off\n", "default: 'Off'\n")
}

/// Converts the descriptions for `kubectl explain`, which shows them as plain text.
fn tidied(mut crd: CustomResourceDefinition) -> CustomResourceDefinition {
    for version in &mut crd.spec.versions {
        if let Some(schema) = version.schema.as_mut().and_then(|schema| schema.open_api_v3_schema.as_mut()) {
            tidy(schema);
        }
    }
    crd
}

fn tidy(schema: &mut JSONSchemaProps) {
    if let Some(description) = &mut schema.description {
        *description = description.replace('`', "'");
    }
    for child in schema.properties.iter_mut().flat_map(|properties| properties.values_mut()) {
        tidy(child);
    }
    match &mut schema.items {
        Some(JSONSchemaPropsOrArray::Schema(items)) => tidy(items),
        Some(JSONSchemaPropsOrArray::Schemas(items)) => items.iter_mut().for_each(tidy),
        None => {}
    }
    if let Some(JSONSchemaPropsOrBool::Schema(additional)) = &mut schema.additional_properties {
        tidy(additional);
    }
}
