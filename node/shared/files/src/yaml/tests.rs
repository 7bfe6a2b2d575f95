//! Tests of the YAML reader.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::*;

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Spec {
    replicas: i32,
    paused: bool,
    weight: u8,
    share: f64,
    image: Option<String>,
    policy: Option<Policy>,
    settings: Settings,
    labels: BTreeMap<String, String>,
    zones: Vec<String>,
}

#[derive(Debug, Deserialize, PartialEq)]
enum Policy {
    Always,
    Never,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default)]
struct Settings {
    level: String,
    size: String,
}

/// Reads the first document.
fn read<T: DeserializeOwned + Default>(text: &str) -> Result<T, Mistake> {
    Documents::parse(text)?.iter().next().map_or_else(|| Ok(T::default()), Value::read)
}

fn spec(text: &str) -> Spec {
    read(text).unwrap_or_else(|mistake| panic!("{text}\n{mistake}"))
}

#[test]
fn scalars_are_read_as_the_target_type() {
    let read = spec(
        "replicas: 0o3\npaused: yes\nweight: 1e2\nshare: 1\nimage: 1.10\npolicy: Never\nzones: [no, 010, 'null', !zone a, !!str yes]\n\
         settings: {level: off, size: 1_000}\nlabels:\n  on: |\n    two\n    lines\n  \"a\\tb\": y\n",
    );
    assert_eq!((read.replicas, read.paused, read.weight, read.share), (3, true, 100, 1.0));
    assert_eq!((read.image.as_deref(), read.policy), (Some("1.10"), Some(Policy::Never)));
    assert_eq!(read.zones, ["no", "010", "null", "a", "yes"]);
    assert_eq!(read.settings, Settings { level: "off".to_owned(), size: "1_000".to_owned() });
    let labels = [("on", "two\nlines\n"), ("a\tb", "y")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(read.labels, BTreeMap::from(labels));
    assert_eq!(spec("{\n\t\"replicas\": 3,\r\n\t\"paused\": true}").replicas, 3);
}

#[test]
fn a_field_without_a_value_is_left_out() {
    for text in [
        "",
        "# nothing\n",
        "---\n",
        "{}",
        "settings:\n  # size: 1\nreplicas: ~\npaused: null\nlabels:\nzones:\nimage:\n",
        "labels: {a: }\n",
    ] {
        assert_eq!(spec(text), Spec::default(), "{text}");
    }
    // An unknown field is still rejected.
    let mistake = read::<Spec>("paused: yes\nreplica:\n").unwrap_err();
    assert!(mistake.line == 2 && mistake.reason.starts_with("unknown field `replica`"), "{mistake}");
}

/// The expected values are from kubectl 1.32.
#[test]
fn merge_keys_work_as_in_kubectl() {
    let base = "a: &a {x: 1, y: 2}\nb: &b {y: 3, z: 4}\nc: ";
    for (object, expected) in [
        ("{<<: *a, x: 9}", json!({"x": 9, "y": 2})),
        ("{x: 9, <<: *a}", json!({"x": 1, "y": 2})),
        ("{<<: [*a, *b]}", json!({"x": 1, "y": 2, "z": 4})),
        ("{<<: *b, <<: *a}", json!({"x": 1, "y": 2, "z": 4})),
        ("{<<: {x: 5}, <<: [], w: 0}", json!({"x": 5, "w": 0})),
        ("{\"<<\": *a}", json!({"<<": {"x": 1, "y": 2}})),
        ("\n  <<:\n    <<: *a\n    y: 7\n  z: 8", json!({"x": 1, "y": 7, "z": 8})),
    ] {
        assert_eq!(read::<Json>(&format!("{base}{object}\n")).unwrap()["c"], expected, "{object}");
    }
}

#[test]
fn a_mistake_has_the_line_and_the_column_of_its_value() {
    for (text, line, column, reason) in [
        ("replicas: 3\npaused: 1\n", 2, 9, "paused: true or false is expected, not `1`"),
        ("# ü\nlabels: {ü: x}\nreplicas: \"3\"\n", 3, 12, "replicas: a whole number is expected, not the text \"3\""),
        ("weight: 256\n", 1, 9, "weight: a whole number from 0 to 255 is expected, not `256`"),
        ("weight: -1\n", 1, 9, "weight: a whole number from 0 to 255 is expected, not `-1`"),
        ("replicas: 2.5\n", 1, 11, "replicas: a whole number is expected, not `2.5`"),
        ("policy: Sometimes\n", 1, 9, "policy: unknown value `Sometimes`, expected `Always` or `Never`"),
        ("settings:\n  level: a\n  sise: 1\n", 3, 3, "settings: unknown field `sise`, expected `level` or `size`"),
        ("settings:\n- level: a\n", 1, 1, "settings: an object is expected, not a list"),
        ("settings: big\n", 1, 11, "settings: an object is expected, not the text \"big\""),
        ("labels:\n  a:\n    b: c\n", 2, 3, "labels.a: text is expected, not an object"),
        ("zones:\n- a\n- [b]\n", 3, 4, "zones[1]: text is expected, not a list"),
        ("zones:\n- a\n-\n", 3, 2, "zones[1]: text is expected, not an empty value"),
        ("replicas: 1\npaused: no\nreplicas: 2\n", 3, 1, "`replicas` is set twice; the first time in line 1"),
        ("labels: &l {a: x}\nsettings:\n  <<: *l\n", 1, 13, "settings: unknown field `a`"),
        ("labels: &l {a: x}\nsettings: {<<: *l, <<: 5}\n", 2, 24, "`<<` merges an object or a list of objects"),
        (
            "replicas: {{ .Values.replicas }}\n",
            1,
            12,
            "a single word or text as the name of a field is expected, not an object",
        ),
        ("- a\n", 1, 3, "an object is expected, not a list"),
        ("image: \"a\nreplicas: 1\n", 3, 1, "the closing quote is missing; it was opened in line 1"),
        ("zones: [a, b\nreplicas: 1\n", 2, 9, "`,` or `]` is expected; it was opened in line 1"),
        ("settings:\n\tlevel: a\n", 2, 1, "a tab is in the indentation; use spaces"),
        ("image: a: b\n", 1, 9, "`: ` can't be here"),
        ("image: @a\n", 1, 8, "a value can't begin with this character; put it in quotes"),
        ("image: *a\n", 1, 8, "this alias has no anchor"),
        ("settings:\n    level: a\n  size: b\n", 3, 3, "the name of a field is expected; check the indentation"),
    ] {
        let mistake = read::<Spec>(text).unwrap_err();
        assert!(mistake.reason.contains(reason), "{text}\n{mistake}");
        assert_eq!((mistake.line, mistake.column), (line, column), "{text}\n{mistake}");
    }
}

#[test]
fn documents_and_lists_are_read_one_by_one() {
    let text = "# first\n--- # comment\nkind: A\n---\n---\nkind: List\nitems: [{kind: B}, {kind: C, spec: {replicas: x}}]\n...\n";
    let documents = Documents::parse(text).unwrap();
    let kinds: Vec<_> = documents.iter().map(|document| document.field("kind").unwrap().as_str().unwrap()).collect();
    assert_eq!(kinds, ["A", "List"]);
    let list = documents.iter().nth(1).unwrap();
    let last = list.field("items").unwrap().items().unwrap().last().unwrap();
    let mistake = last.field("spec").unwrap().read::<Spec>().unwrap_err();
    assert_eq!((mistake.line, mistake.column), (7, 47), "{mistake}");
    assert!(last.items().is_none() && last.field("x").is_none() && last.as_str().is_none());
}

#[test]
fn aliases_do_not_exhaust_memory() {
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..9 {
        let items = vec![format!("*a{}", level - 1); 9].join(", ");
        text.push_str(&format!("a{level}: &a{level} [{items}]\n"));
    }
    let long = format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), vec!["*a"; 50_000].join(", "));
    let deep = format!("a: {}{}\n", "[".repeat(200), "]".repeat(200));
    for (text, reason) in [(text, "aliases repeat"), (long, "aliases repeat"), (deep, "levels deep")] {
        let mistake = Documents::parse(&text).unwrap_err();
        assert!(mistake.reason.contains(reason), "{mistake}");
    }
}

#[test]
fn a_character_that_looks_like_a_space_is_named() {
    for (text, line, column, reason) in [
        ("replicas:\u{a0}3\npaused: true\n", 1, 10, "this is a no-break space (U+00A0); replace it"),
        ("settings:\n  level: a\n\u{a0}\u{a0}size: b\n", 3, 1, "this is a no-break space"),
        ("zones:\n  - a\n  -\u{2003}b\n  - c\n", 3, 4, "this is a special space (U+2003)"),
        ("replicas: 3\u{200b}\n", 1, 11, "In column 12, this is an invisible character (U+200B); remove it"),
        // The character is not the cause here.
        ("image: a\u{a0}b\nreplicas: [\n", 3, 1, "a value is expected"),
    ] {
        let mistake = read::<Spec>(text).unwrap_err();
        assert!(
            (mistake.line, mistake.column) == (line, column) && mistake.reason.contains(reason),
            "{text:?}: {mistake}"
        );
    }
    assert_eq!(read::<Spec>("image: a\u{a0}b # \u{a0}\n").unwrap().image.unwrap(), "a\u{a0}b");
}

fn warnings(text: &str) -> Vec<String> {
    let documents = Documents::parse(text).unwrap();
    documents.iter().next().unwrap().read::<Spec>().unwrap();
    documents.warnings().iter().map(|warning| warning.in_file("a.yaml".as_ref())).collect()
}

#[test]
fn a_value_that_is_probably_a_mistake_gets_a_warning() {
    for (text, start) in [
        ("replicas: 100.000", "a.yaml:1:11: replicas: `100.000` is read as 100, because `.` is the decimal point"),
        (
            "paused: no\nweight: 0100",
            "a.yaml:2:9: weight: `0100` is read as 64, because a leading 0 means octal; for 100,",
        ),
        ("replicas: -0_10", "a.yaml:1:11: replicas: `-0_10` is read as -8"),
        ("paused: no\nreplicas:\n", "a.yaml:2:1: replicas: an empty value is read as not set"),
        (r#"{"replicas": null}"#, "a.yaml:1:14: replicas: `null` is read as not set"),
        ("settings:\n  size: # later", "a.yaml:2:3: settings.size: an empty value"),
        ("settings: {size: 10.000Mi}", "a.yaml:1:18: settings.size: `10.000Mi` as a size is read as 10Mi"),
        ("zones: [a, '1.000']", "a.yaml:1:13: zones[1]: `1.000` as a size is read as 1,"),
        ("replicas: &n 010\nweight: *n", "a.yaml:1:14: replicas: `010` is read as 8"),
    ] {
        let warnings = warnings(text);
        assert!(warnings.len() == 1 && warnings[0].starts_with(start), "{text}\n{warnings:?}");
    }
}

#[test]
fn a_value_with_one_meaning_gets_no_warning() {
    let numbers = ["0", "100", "007", "089", "0o100", "0x10", "100_000", "1e3", "3.0"];
    let others = [
        "image: 0100\nshare: 1.000",
        "zones: [1.5Gi, 1.0001Gi, 1.000.5, v1.000, 1.000-rc, '']",
        "paused: no\n---\nreplicas: 0100\nimage:",
    ];
    for text in numbers.map(|number| format!("replicas: {number}")).into_iter().chain(others.map(str::to_owned)) {
        assert_eq!(warnings(&text), [""; 0], "{text}");
    }
}
