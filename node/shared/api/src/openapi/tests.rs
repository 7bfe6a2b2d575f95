//! Checks the description against the types, the routes and the problems.

use std::collections::BTreeSet;
use std::path::Path;

use annulus_types::UnknownCause;
use serde_json::Value;

use super::{DESCRIPTION, generate};
use crate::problem::{Kind, TYPE_PREFIX};
use crate::route::{Port, Route};

#[test]
fn the_description_matches_its_sources() {
    let generated = generate::description();
    if std::env::var_os("ANNULUS_REWRITE").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/openapi/openapi.json");
        return std::fs::write(path, generated).unwrap();
    }
    let remedy = "run `ANNULUS_REWRITE=1 cargo crate annulus-api` and review `git diff`";
    assert!(generated == DESCRIPTION, "openapi.json is out of date; {remedy}");
}

fn description() -> Value {
    serde_json::from_str(&generate::description()).unwrap()
}

#[test]
fn described_routes_match_served_routes() {
    let mut served = BTreeSet::new();
    let declarations = Route::ALL.iter().map(|route| route.declaration());
    for route in declarations.filter(|route| route.ports.contains(&Port::Client) || route.ports.contains(&Port::Admin))
    {
        let methods = route.operations.iter().map(|operation| operation.method.to_lowercase());
        served.extend(methods.map(|method| (route.path.to_owned(), method)));
    }
    let mut described = BTreeSet::new();
    for (path, item) in description()["paths"].as_object().unwrap() {
        let methods = item.as_object().unwrap().keys().map(String::as_str);
        let methods = methods.filter(|method| ["get", "put", "post", "delete", "patch"].contains(method));
        described.extend(methods.map(|method| (path.clone(), method.to_owned())));
    }
    assert_eq!(served, described);
}

#[test]
fn described_problems_match_problem_kinds() {
    let types = &description()["components"]["schemas"]["Problem"]["properties"]["type"]["enum"];
    let described: BTreeSet<_> =
        types.as_array().unwrap().iter().map(|slug| slug.as_str().unwrap().to_owned()).collect();
    let defined: BTreeSet<_> = Kind::ALL
        .iter()
        .filter(|kind| !kind.is_only_from_sidecars())
        .map(|kind| format!("{TYPE_PREFIX}{}", kind.slug()))
        .collect();
    assert_eq!(described, defined);
}

#[test]
fn every_cause_is_described() {
    let causes = &description()["components"]["schemas"]["Problem"]["properties"]["cause"]["enum"];
    let described: Vec<_> = causes.as_array().unwrap().iter().map(|cause| cause.as_str().unwrap().to_owned()).collect();
    assert_eq!(described, UnknownCause::ALL.map(|cause| cause.name().to_owned()));
}

#[test]
fn examples_of_problems_have_the_title_and_the_status_of_their_type() {
    fn check(value: &Value, count: &mut usize) {
        let kind = value["type"].as_str().and_then(|text| text.strip_prefix(TYPE_PREFIX));
        if let Some(kind) = kind.and_then(|slug| Kind::ALL.iter().find(|kind| kind.slug() == slug)) {
            let expected = (kind.title().into(), kind.status().as_u16().into());
            assert_eq!((&value["title"], &value["status"]), (&expected.0, &expected.1), "{value}");
            *count += 1;
        }
        match value {
            Value::Object(fields) => fields.values().for_each(|value| check(value, count)),
            Value::Array(items) => items.iter().for_each(|item| check(item, count)),
            _ => {}
        }
    }
    let mut count = 0;
    check(&description(), &mut count);
    assert!(count > 5, "{count} examples");
}

#[test]
fn all_references_resolve_and_all_components_are_used() {
    fn collect(value: &Value, found: &mut BTreeSet<String>) {
        match value {
            Value::Object(fields) => fields.iter().for_each(|(name, value)| match (name.as_str(), value.as_str()) {
                ("$ref", Some(reference)) => drop(found.insert(reference.to_owned())),
                _ => collect(value, found),
            }),
            Value::Array(items) => items.iter().for_each(|item| collect(item, found)),
            _ => {}
        }
    }
    let description = description();
    let (mut found, mut defined) = (BTreeSet::new(), BTreeSet::new());
    collect(&description, &mut found);
    let schemes =
        description["security"].as_array().unwrap().iter().flat_map(|choice| choice.as_object().unwrap().keys());
    found.extend(schemes.map(|name| format!("#/components/securitySchemes/{name}")));
    for (kind, components) in description["components"].as_object().unwrap() {
        defined.extend(components.as_object().unwrap().keys().map(|name| format!("#/components/{kind}/{name}")));
    }
    assert_eq!(found, defined);
}
