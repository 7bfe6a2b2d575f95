//! Suggests a correction for common mistakes in a transaction file, such as `"ttl": 30` or YAML instead of JSON. The
//! correction is only displayed, never sent.

use annulus_command::input;
use serde_json::{Map, Value, json};

/// The longest correction that is shown, in bytes.
const MAX_SHOWN_BYTES: usize = 2000;
/// The fields of a transaction, in the order in which people read them.
const FIELDS: [&str; 4] = ["id", "if", "then", "else"];
/// Shown if there is no correction.
const EXAMPLE: &str = r#"{"then": [{"put": {"key": "a", "value": "1"}}]}"#;

/// Returns the corrected transaction as lines for an error message. Returns an empty string if there is nothing to
/// correct, or if `is_valid` rejects the result.
pub(super) fn correction(text: &str, is_valid: impl Fn(&str) -> bool) -> String {
    let corrected = read(text).map(transaction).filter(|transaction| !is_empty(transaction));
    let is_changed = |corrected: &Map<String, Value>| {
        serde_json::from_str::<Value>(text).ok().as_ref().and_then(Value::as_object) != Some(corrected)
    };
    let corrected = corrected.filter(is_changed).map(|transaction| written(&transaction));
    let corrected = corrected.filter(|corrected| corrected.len() <= MAX_SHOWN_BYTES && is_valid(corrected));
    corrected.map_or_else(String::new, |corrected| format!("\n  Write it like this:\n  {corrected}"))
}

/// The correction, or else an example.
pub(super) fn advice(text: &str, is_valid: impl Fn(&str) -> bool) -> String {
    match correction(text, is_valid) {
        correction if !correction.is_empty() => correction,
        _ => format!("\n  Example: {EXAMPLE}\n  `annulus txn --help` shows more."),
    }
}

/// Whether a text has no condition and no operation.
pub(super) fn has_nothing(text: &str) -> bool {
    serde_json::from_str::<Map<String, Value>>(text).is_ok_and(|fields| is_empty(&fields))
}

/// Whether a text that is not JSON is YAML with fields or a list.
pub(super) fn is_yaml(text: &str) -> bool {
    let is_tree = |value: Value| value.is_object() || value.is_array();
    !text.trim_start().starts_with(['{', '[']) && serde_yaml::from_str(text).is_ok_and(is_tree)
}

/// Parses the text leniently. Returns `None` if parsing could have changed a value.
fn read(text: &str) -> Option<Value> {
    let plain = text.replace(['“', '”', '„', '‟'], "\"");
    let json: Option<Value> = [text, &plain].into_iter().find_map(|text| serde_json::from_str(text).ok());
    // YAML includes JSON, also with comments, with `'` for `"` and with a comma after the last entry.
    let value = json.or_else(|| serde_yaml::from_str(text).ok().filter(|value| has_texts(text, value)))?;
    ((value.is_object() || value.is_array()) && has_numbers(text, &value)).then_some(value)
}

/// Returns whether all strings appear verbatim in the text. YAML can remove line breaks and spaces.
fn has_texts(text: &str, value: &Value) -> bool {
    match value {
        Value::String(string) => text.contains(string.as_str()) && !string.contains(['“', '”', '„', '‟']),
        Value::Array(items) => items.iter().all(|item| has_texts(text, item)),
        Value::Object(fields) => fields.values().all(|value| has_texts(text, value)),
        _ => true,
    }
}

/// Returns whether all numbers round-trip. `1.10` and numbers with many digits do not.
fn has_numbers(text: &str, value: &Value) -> bool {
    match value {
        Value::Number(number) => {
            let is_part = |char: char| char.is_alphanumeric() || ".+-_".contains(char);
            text.split(|char| !is_part(char)).any(|word| word == number.to_string())
        }
        Value::Array(items) => items.iter().all(|item| has_numbers(text, item)),
        Value::Object(fields) => fields.values().all(|value| has_numbers(text, value)),
        _ => true,
    }
}

fn is_empty(transaction: &Map<String, Value>) -> bool {
    let lists = ["if", "then", "else"].into_iter().filter_map(|name| transaction.get(name));
    lists.filter_map(Value::as_array).all(Vec::is_empty)
        && transaction.keys().all(|name| FIELDS.contains(&name.as_str()))
}

/// The transaction in one line, with its fields in the order in which they are read.
fn written(transaction: &Map<String, Value>) -> String {
    let rank = |name: &str| FIELDS.iter().position(|known| *known == name);
    let mut fields: Vec<_> = transaction.iter().collect();
    fields.sort_by_key(|(name, _)| rank(name));
    let fields: Vec<String> = fields.into_iter().map(|(name, value)| format!("{}: {value}", json!(name))).collect();
    format!("{{{}}}", fields.join(", "))
}

fn transaction(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(fields)
            if !["put", "increment", "delete", "get"].iter().any(|verb| fields.contains_key(*verb)) =>
        {
            let corrected = fields.into_iter().map(|(name, value)| {
                let value = match name.as_str() {
                    "if" => list(value).into_iter().map(condition).collect(),
                    "then" | "else" => list(value).into_iter().flat_map(operations).collect(),
                    _ => text(value),
                };
                (name, value)
            });
            corrected.collect()
        }
        // Operations without `then`.
        operations => transaction(json!({ "then": operations })),
    }
}

fn list(value: Value) -> Vec<Value> {
    match value {
        Value::Array(items) => items,
        Value::Null => Vec::new(),
        item => vec![item],
    }
}

fn condition(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut() {
        if let Some(absent) = fields.get("absent").and_then(Value::as_bool) {
            fields.remove("absent");
            fields.insert("exists".to_owned(), Value::Bool(!absent));
        }
        if let Some(equals) = fields.remove("equals") {
            fields.entry("value").or_insert(equals);
        }
    }
    fields(value, |name, value| match name {
        "version" | "token" => whole(value),
        "exists" => match value.as_str() {
            Some("true" | "yes") => Value::Bool(true),
            Some("false" | "no") => Value::Bool(false),
            _ => value,
        },
        _ => text(value),
    })
}

/// An object with several operations becomes several objects.
fn operations(value: Value) -> Vec<Value> {
    match value {
        Value::Object(mut fields) if fields.get("op").is_some_and(Value::is_string) => {
            let verb = fields.remove("op").and_then(|verb| verb.as_str().map(str::to_lowercase)).unwrap_or_default();
            vec![operation(verb, Value::Object(fields))]
        }
        Value::Object(fields) if fields.contains_key("key") && fields.contains_key("value") => {
            vec![json!({ "put": put(Value::Object(fields)) })]
        }
        Value::Object(fields) => fields.into_iter().map(|(verb, value)| operation(verb, value)).collect(),
        other => vec![other],
    }
}

fn operation(verb: String, value: Value) -> Value {
    let value = match (verb.as_str(), value) {
        ("put", value) => put(value),
        ("delete" | "get", Value::Object(fields)) => self::fields(Value::Object(fields), |_, value| text(value)),
        ("increment", Value::Object(fields)) => self::fields(Value::Object(fields), |name, value| match name {
            "by" => whole(value),
            _ => text(value),
        }),
        ("delete" | "get" | "increment", key) => json!({ "key": text(key) }),
        (_, value) => value,
    };
    Value::Object(Map::from_iter([(verb, value)]))
}

fn put(value: Value) -> Value {
    let Value::Object(mut fields) = value else { return value };
    let is_pair = fields.len() == 1 && !fields.contains_key("key") && !fields.contains_key("key_base64");
    if is_pair && let Some((key, value)) = fields.clone().into_iter().next() {
        return json!({ "key": key, "value": text(value) });
    }
    if fields.get("ttl_ms").is_some_and(|ttl| ttl == "keep")
        && let Some(keep) = fields.remove("ttl_ms")
    {
        fields.insert("ttl".to_owned(), keep);
    }
    if let Some(ttl_ms) = fields.get("ttl").and_then(|ttl| time_ms(ttl, 1000)) {
        fields.remove("ttl");
        fields.insert("ttl_ms".to_owned(), ttl_ms.into());
    }
    self::fields(Value::Object(fields), |name, value| match name {
        "ttl_ms" => time_ms(&value, 1).map_or(value, Value::from),
        _ => text(value),
    })
}

/// A time such as `"30s"`, or a number of units.
fn time_ms(value: &Value, unit_ms: u64) -> Option<u64> {
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    let ms = number.and_then(|number| number.checked_mul(unit_ms));
    ms.or_else(|| u64::try_from(input::duration(value.as_str()?).ok()?.as_millis()).ok())
}

fn fields(value: Value, correct: impl Fn(&str, Value) -> Value) -> Value {
    let Value::Object(fields) = value else { return value };
    Value::Object(fields.into_iter().map(|(name, value)| (name.clone(), correct(&name, value))).collect())
}

/// Keys and values are text. An object in JSON becomes its text.
fn text(value: Value) -> Value {
    if value.is_string() || value.is_null() { value } else { Value::String(value.to_string()) }
}

fn whole(value: Value) -> Value {
    value.as_str().and_then(|text| text.parse::<u64>().ok()).map_or(value, Value::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_mistakes_are_corrected() {
        let put = r#"{"then": [{"put": {"key":"a","value":"1"}}]}"#.replace(": {\"key", ":{\"key");
        let put = put.as_str();
        for (mistake, corrected) in [
            (r#"{"then": {"put": {"key": "a", "value": "1"}}}"#, put),
            (r#"{"then": [{"put": {"key": "a", "value": 1}}]}"#, put),
            (r#"{"then": [{"put": {"a": "1"}}]}"#, put),
            (r#"{"then": [{"key": "a", "value": "1"}]}"#, put),
            (r#"{"put": {"key": "a", "value": "1"}}"#, put),
            (r#"[{"op": "PUT", "key": "a", "value": "1"}]"#, put),
            (r#"[{"put": {"key": "a", "value": "1"}}]"#, put),
            ("{'then': [{'put': {'key': 'a', 'value': '1'}},]} # one", put),
            ("then:\n- put:\n    key: a\n    value: 1\n", put),
            ("{“then”: [{“put”: {“key”: “a”, “value”: “1”}}]}", put),
            (
                r#"{"if": [{"key": "a", "absent": true}, {"key": "b", "equals": 1}], "then": []}"#,
                r#"{"if": [{"exists":false,"key":"a"},{"key":"b","value":"1"}], "then": []}"#,
            ),
            (
                r#"{"then": [{"put": {"key": "a", "value": "1", "ttl_ms": "keep"}}]}"#,
                r#"{"then": [{"put":{"key":"a","ttl":"keep","value":"1"}}]}"#,
            ),
            (
                r#"{"then": [{"put": {"key": "a", "value": "1", "ttl": 30}}]}"#,
                r#"{"then": [{"put":{"key":"a","ttl_ms":30000,"value":"1"}}]}"#,
            ),
            (
                r#"{"then": [{"put": {"key": "a", "value": {"b": 1}, "ttl": "5m"}}]}"#,
                r#"{"then": [{"put":{"key":"a","ttl_ms":300000,"value":"{\"b\":1}"}}]}"#,
            ),
            (
                r#"{"then": [{"get": "a", "delete": "b"}], "if": {"key": "a", "version": "5"}, "id": 7}"#,
                r#"{"id": "7", "if": [{"key":"a","version":5}], "then": [{"delete":{"key":"b"}},{"get":{"key":"a"}}]}"#,
            ),
        ] {
            assert_eq!(advice(mistake, |_| true), format!("\n  Write it like this:\n  {corrected}"), "{mistake}");
        }
    }

    #[test]
    fn without_a_correction_there_is_an_example() {
        let nothing = [r#"{"then": []}"#, "{}", r#"{"id": "a"}"#];
        for text in nothing {
            assert!(has_nothing(text) && advice(text, |_| true).contains(EXAMPLE), "{text}");
        }
        let right = r#"{"then": [{"get": {"key": "a"}}]}"#;
        assert!(!has_nothing(right) && correction(right, |_| true).is_empty());
        for (text, is_valid) in [(r#"{"then": [{"pot": {}}]}"#, false), ("plain text", true), ("", true)] {
            assert!(advice(text, |_| is_valid).contains(EXAMPLE), "{text}");
        }
    }

    #[test]
    fn a_correction_never_changes_a_value() {
        for value in ["1.10", "12345678901234567890123", "1e3", "\"line1\nline2\"", "'a\n  b'"] {
            let text = format!(r#"{{"then": [{{"put": {{"key": "a", "value": {value}}}}}]}}"#);
            assert!(advice(&text, |_| true).contains(EXAMPLE), "{value}");
        }
    }

    #[test]
    fn yaml_is_recognized() {
        assert!(is_yaml("then:\n- get: {key: a}\n") && is_yaml("- get: {key: a}\n"));
        assert!(!is_yaml("{'then': []}") && !is_yaml("hello") && !is_yaml(""));
    }
}
