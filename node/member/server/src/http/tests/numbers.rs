//! Every number in the API description rejects a value that is not a number, so that a mistake never selects a default.

use annulus_api::openapi::DESCRIPTION;
use serde_json::json;

use super::*;

/// The only numbers for which `null` has a meaning.
const NULLABLE: [&str; 3] =
    ["POST /v1/touch keys[0].ttl_ms", "PUT /admin/v1/members epoch", "PUT /admin/v1/replication-factor epoch"];

/// A number in a body.
struct Field {
    path: String,
    /// A body that has only this field, with `null`. The parser finds that before it misses the others.
    body: Value,
    is_nullable: bool,
}

fn resolve<'d>(description: &'d Value, value: &'d Value) -> &'d Value {
    value["$ref"].as_str().map_or(value, |reference| description.pointer(&reference[1..]).unwrap())
}

fn numbers(description: &Value, schema: &Value) -> Vec<Field> {
    let schema = resolve(description, schema);
    let has_type = |name: &str| schema["type"] == name || items(&schema["type"]).any(|it| it == name);
    if has_type("integer") || has_type("number") {
        return vec![Field { path: String::new(), body: Value::Null, is_nullable: has_type("null") }];
    }
    let mut found = Vec::new();
    let properties = schema["properties"].as_object().into_iter().flatten().map(|(name, it)| (name.as_str(), it));
    for (name, property) in properties.chain(schema.get("additionalProperties").map(|it| ("any", it))) {
        let outer = |it: Field| Field { path: format!(".{name}{}", it.path), body: json!({name: it.body}), ..it };
        found.extend(numbers(description, property).into_iter().map(outer));
    }
    if let Some(item) = schema.get("items") {
        let outer = |it: Field| Field { path: format!("[0]{}", it.path), body: json!([it.body]), ..it };
        found.extend(numbers(description, item).into_iter().map(outer));
    }
    let choices = ["oneOf", "anyOf", "allOf"].into_iter().flat_map(|keyword| items(&schema[keyword]));
    found.extend(choices.flat_map(|choice| numbers(description, choice)));
    found
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Runs `check` for each operation, with its request line and a member that has the highest format level.
fn for_each_operation(check: impl AsyncFn(&Server, &str, &Value, &Value)) {
    let description: Value = serde_json::from_str(DESCRIPTION).unwrap();
    for (path, item) in description["paths"].as_object().unwrap() {
        let target = path.replace("{id}", "0000000000000001").replace(['{', '}'], "");
        for (method, operation) in item.as_object().unwrap().iter().filter(|(_, it)| it.get("responses").is_some()) {
            let request = format!("{} {target}", method.to_uppercase());
            let mut operation = operation.clone();
            operation["parameters"] =
                items(&item["parameters"]).chain(items(&operation["parameters"])).cloned().collect();
            let test = async |server: Server| {
                server.fake.set_level(annulus_core::map::level::SUPPORTED);
                check(&server, &request, &description, &operation).await;
            };
            if path.starts_with("/admin/") { admin_port(test) } else { client_port(test) }
        }
    }
}

#[test]
fn null_for_a_number_is_rejected_with_its_field() {
    let (checked, nullable, wrong) = (RefCell::new(Vec::new()), RefCell::new(Vec::new()), RefCell::new(Vec::new()));
    for_each_operation(async |server, request, description, operation| {
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        for Field { path, body, is_nullable } in numbers(description, schema) {
            let (field, name) = (&path[1..], format!("{request} {}", &path[1..]));
            if is_nullable {
                nullable.borrow_mut().push(name);
                continue;
            }
            let response = server.call(request, &[], body.to_string().as_bytes()).await;
            let problem = response.json();
            let is_named = problem["detail"].as_str().is_some_and(|detail| detail.contains(&format!("`{field}`: ")));
            if response.status != 400 || problem["field"] != field || !is_named {
                wrong.borrow_mut().push(format!("{name}: {problem}"));
            }
            checked.borrow_mut().push(name);
        }
    });
    assert!(wrong.borrow().is_empty(), "an optional number needs `not_null`: {:#?}", wrong.borrow());
    nullable.borrow_mut().sort();
    assert_eq!(nullable.into_inner(), NULLABLE);
    for name in ["POST /v1/txn then[0].increment.by", "PUT /admin/v1/policy limits.any.quotas[0].max_keys"] {
        assert!(checked.borrow().iter().any(|it| it == name), "{name}");
    }
}

#[test]
fn a_parameter_that_is_not_a_number_is_rejected_with_its_name() {
    let (checked, wrong) = (RefCell::new(0), RefCell::new(Vec::new()));
    for_each_operation(async |server, request, description, operation| {
        let parameters = items(&operation["parameters"]).map(|it| resolve(description, it));
        // The response to HEAD has no problem.
        let parameters = Vec::from_iter(parameters.filter(|it| it["in"] == "query" && !request.starts_with("HEAD")));
        for parameter in &parameters {
            let name = parameter["name"].as_str().unwrap();
            if parameter["schema"]["type"] != "integer" && !["ttl", "timeout", "for", "progress"].contains(&name) {
                continue;
            }
            let others = parameters.iter().filter(|it| it["required"] == true && it["name"] != name);
            let others = Vec::from_iter(others.map(|it| format!("&{}=1", it["name"].as_str().unwrap()))).concat();
            for value in ["", "null", "NaN", "undefined", "1.000"] {
                let problem = server.call(&format!("{request}?{name}={value}{others}"), &[], b"").await.json();
                // Some routes read their body first.
                if problem["line"].is_u64() {
                    continue;
                }
                if !problem["detail"].as_str().is_some_and(|detail| detail.contains(&format!("`{name}`"))) {
                    wrong.borrow_mut().push(format!("{request}?{name}={value}: {problem}"));
                }
                *checked.borrow_mut() += 1;
            }
        }
    });
    assert!(wrong.borrow().is_empty(), "{}", wrong.borrow().join("\n"));
    assert!(checked.take() > 50);
}
