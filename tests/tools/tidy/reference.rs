//! Compares the reference pages with the code: settings, routes, errors, conditions, gates and alerts.

use std::collections::BTreeSet;

use annulus_api::problem::Kind;
use annulus_crds::storage_cluster::Settings;
use annulus_node::config::{self, Config, Partial, SETTINGS};
use annulus_operator::clusters::plan::Gate;
use kube::CustomResourceExt;
use serde_json::{Value, json};

use crate::assert_none;
use crate::markdown::{code_spans, page, table_rows};

/// A row of the configuration page. Only values in backticks are compared with the code.
struct Setting<'a> {
    key: &'a str,
    variable: &'a str,
    field: Option<&'a str>,
    default: Option<&'a str>,
    range: &'a str,
}

fn settings(page: &str) -> impl Iterator<Item = Setting<'_>> {
    table_rows(page).map(|row| Setting {
        key: row[0].trim_matches('`'),
        variable: row[1].trim_matches('`'),
        field: code_spans(row[2]).pop(),
        default: code_spans(row[3]).pop(),
        range: row[4],
    })
}

impl Setting<'_> {
    fn parse(&self, value: &str) -> Result<Partial, config::Error> {
        Partial::from_environment([(self.variable.to_owned(), value.to_owned())])
    }
}

#[test]
fn configuration_lists_every_setting() {
    let page = page("docs/configuration.md");
    let listed: BTreeSet<_> = settings(&page).map(|setting| (setting.key, setting.variable)).collect();
    assert_eq!(listed, SETTINGS.iter().copied().collect());
}

#[test]
fn configuration_has_the_real_defaults_and_ranges() {
    let load = |layer| Config::load(None, Partial { name: Some("a".into()), data: Some("a".into()), ..layer }).unwrap();
    for setting in settings(&page("docs/configuration.md")) {
        let key = setting.key;
        // A variable in the developer's shell would replace the default.
        if let Some(default) = setting.default.filter(|_| std::env::var_os(setting.variable).is_none()) {
            assert_eq!(load(setting.parse(default).unwrap()), load(Partial::default()), "default of {key}");
        }
        let values = code_spans(setting.range);
        for value in &values {
            assert!(setting.parse(value).is_ok(), "{key} rejects {value}");
        }
        if setting.range.contains("` to `") {
            let error = setting.parse(&format!("9{}", values[1])).expect_err(key).to_string();
            assert!(error.ends_with(&format!(" {} to {}", values[0], values[1])), "range of {key}: {error}");
        }
    }
}

#[test]
fn configuration_has_the_real_resource_fields() {
    let crd = json!(annulus_crds::StorageCluster::crd());
    let root = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let schema = |path: &str| path.split('.').fold(root, |parent, name| &parent["properties"][name]);
    let page = page("docs/configuration.md");
    for field in settings(&page).filter_map(|setting| setting.field) {
        assert!(schema(field).is_object(), "a StorageCluster has no field {field}");
    }
    for (name, property) in schema("spec.settings")["properties"].as_object().unwrap() {
        let value = match property["type"].as_str() {
            Some("integer") => json!(1),
            Some("array") => json!(["1"]),
            Some("boolean") => json!(true),
            _ => json!("1"),
        };
        let only_this: Settings = serde_json::from_value(json!({ name: value })).unwrap();
        let (variable, _) = only_this.variables().next().expect(name);
        let listed = settings(&page).find(|setting| setting.variable == variable).and_then(|setting| setting.field);
        assert_eq!(listed, Some(format!("spec.settings.{name}").as_str()));
    }
}

#[test]
fn the_api_page_lists_every_route() {
    let api: Value = serde_json::from_str(&page("node/shared/api/src/openapi/openapi.json")).unwrap();
    let rows = api["paths"].as_object().unwrap().iter().map(|(path, route)| {
        let methods =
            ["get", "put", "post", "patch", "delete"].into_iter().filter(|method| route.get(method).is_some());
        format!("| `{path}` | {} |", methods.collect::<Vec<_>>().join(", ").to_uppercase())
    });
    assert_contains("docs/http-api.md", rows);
}

#[test]
fn the_sidecar_page_lists_every_annotation() {
    assert_contains("docs/sidecar.md", annulus_crds::inject::OPTIONS.iter().map(|name| format!("| `{name}` |")));
}

#[test]
fn troubleshooting_explains_every_problem_type() {
    let entries = Kind::ALL.iter().map(|kind| format!("### {}\n\n**{}.** ", kind.slug(), kind.status().as_u16()));
    assert_contains("docs/troubleshooting.md", entries);
}

#[test]
fn troubleshooting_explains_every_finding() {
    let kinds = annulus_api::health::FindingKind::ALL.iter();
    assert_contains("docs/troubleshooting.md", kinds.map(|kind| format!("| `{}` |", kind.name())));
}

#[test]
fn the_manual_explains_every_event_of_the_timeline() {
    let kinds = annulus_api::timeline::EventKind::ALL.iter();
    assert_contains("docs/incidents.md", kinds.map(|kind| format!("`{}`", kind.name())));
    assert_contains(
        "node/member/console/web/past.js",
        annulus_api::timeline::EventKind::ALL.iter().map(|kind| format!("['{}', ", kind.name())),
    );
}

#[test]
fn troubleshooting_explains_every_gate() {
    assert_contains("docs/troubleshooting.md", Gate::ALL.iter().map(|gate| format!("### {}\n", gate.name())));
}

#[test]
fn troubleshooting_explains_every_alert() {
    let rules = page("charts/annulus-operator/rules/annulus.rules.yaml");
    let alerts = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    assert_contains("docs/troubleshooting.md", alerts.map(|alert| format!("### {alert}\n")));
}

/// The types and reasons of conditions are the CamelCase string literals in the file that computes them.
#[test]
fn troubleshooting_explains_every_condition_and_reason() {
    let source = page("operator/src/clusters/status/conditions.rs");
    let is_name = |text: &&str| text.starts_with(char::is_uppercase) && text.chars().all(char::is_alphabetic);
    let names = source.split('"').filter(is_name).chain([annulus_crds::security::CONDITION]);
    assert_contains("docs/troubleshooting.md", names.map(str::to_owned));
}

fn assert_contains(file: &str, expected: impl Iterator<Item = String>) {
    let page = page(file);
    let (present, missing): (Vec<_>, Vec<_>) = expected.partition(|text| page.contains(text));
    assert_none(&format!("missing from {file}"), missing);
    assert!(!present.is_empty(), "the test found nothing to look for");
}
