//! Checks that the generated files are up to date and complete, and that the manifests are small enough for `kubectl
//! apply`.

use std::path::{Path, PathBuf};

use serde_json::Value;

/// Size limit of the annotation in which `kubectl apply` stores the manifest.
const ANNOTATION_LIMIT: usize = 262_144;

#[test]
fn manifests_are_up_to_date() {
    for (file, generated) in annulus_crds::manifests() {
        assert_up_to_date(&folder().join(file), &generated);
        assert!(generated.len() < ANNOTATION_LIMIT / 2, "{file} has {} bytes", generated.len());
    }
}

#[test]
fn chart_templates_are_up_to_date_and_kept_on_uninstall() {
    let templates = annulus_crds::chart_templates();
    assert_eq!(templates.len(), annulus_crds::manifests().len());
    for ((file, template), (_, manifest)) in templates.into_iter().zip(annulus_crds::manifests()) {
        assert_up_to_date(&folder().join("..").join(file), &template);
        assert!(!template.contains("{{"), "{file} contains double braces, which Helm would evaluate");

        let mut template: Value = serde_yaml::from_str(&template).unwrap();
        let metadata = template["metadata"].as_object_mut().unwrap();
        assert_eq!(metadata.remove("annotations").unwrap()["helm.sh/resource-policy"], "keep");
        assert_eq!(template, serde_yaml::from_str::<Value>(&manifest).unwrap());
    }
}

#[test]
fn the_reference_page_is_up_to_date() {
    assert_up_to_date(&folder().join("../docs/resources.md"), &annulus_crds::reference_page());
}

#[test]
fn conditions_and_the_gate_point_to_the_troubleshooting_page() {
    let manifests = annulus_crds::manifests();
    for (index, field) in
        [(0, "conditions"), (0, "plan/properties/gate"), (1, "conditions"), (2, "conditions"), (3, "conditions")]
    {
        let (file, manifest) = &manifests[index];
        let crd: Value = serde_yaml::from_str(manifest).unwrap();
        let path = format!("/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/{field}/description");
        let description = crd.pointer(&path).and_then(Value::as_str).unwrap();
        assert!(description.contains("docs/troubleshooting.md"), "{file}: {field}");
    }
}

#[test]
fn an_upgrade_adds_no_field_that_an_older_operator_rejects() {
    let crd: Value = serde_yaml::from_str(&annulus_crds::manifests()[0].1).unwrap();
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"];
    for field in ["security", "tls", "access", "restore", "finalBackup"] {
        assert!(spec[field].is_object() && spec[field]["default"].is_null(), "{field}");
    }
}

#[test]
fn off_is_quoted_for_yaml_1_1() {
    for (file, manifest) in annulus_crds::manifests() {
        assert!(!manifest.contains("- Off\n") && !manifest.contains(": Off\n"), "{file}");
    }
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).to_owned()
}

fn assert_up_to_date(path: &Path, generated: &str) {
    let written = std::fs::read_to_string(path).unwrap_or_default();
    assert!(written == generated, "{} is out of date; run `cargo run -p annulus-crds`", path.display());
}

#[test]
fn every_field_has_a_description() {
    for (file, manifest) in annulus_crds::manifests() {
        let crd: Value = serde_yaml::from_str(&manifest).unwrap();
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
        for part in ["spec", "status"] {
            assert_described(&format!("{file}: {part}"), &schema[part]);
        }
    }
}

fn assert_described(path: &str, schema: &Value) {
    assert!(schema["description"].as_str().is_some_and(|text| text.len() > 10), "{path} has no description");
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        assert_described(&format!("{path}.{name}"), field);
    }
}
