//! Reads StorageAccess documents as rules. Outside Kubernetes, only `spec.subjects` and `spec.allow` are required.
//!
//! The name of a rule is `NAME`, or `NAMESPACE/NAME` if its document has a namespace. A file can also be the output of
//! `annulus access list -o json`, which has the `spec` of each rule under its name.

use annulus_access::{ALL_CERTIFICATES, ALL_KEYSPACES, Can, Grant, KeyspaceRule, PrefixRule, Rule};
use annulus_crds_plain::limits::Limits;
use annulus_crds_plain::storage_access::Subject;
use annulus_files::Mistake;
use annulus_files::yaml::{Documents, Value};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::manifest::{is_like_rule, is_spec, kind, objects};
use crate::rules::{Parts, Rules};

const KIND: &str = "StorageAccess";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: Option<String>,
    #[serde(rename = "kind")]
    _kind: Option<IgnoredAny>,
    #[serde(default)]
    metadata: Metadata,
    #[serde(rename = "spec")]
    _spec: Spec,
    #[serde(rename = "status")]
    _status: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
struct Metadata {
    name: Option<String>,
    namespace: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Spec {
    #[serde(default, rename = "cluster")]
    _cluster: String,
    subjects: Vec<Subject>,
    allow: Vec<Allowed>,
    limits: Option<Limits>,
}

/// An item of `allow`. Unlike the Kubernetes resource, it can name a single keyspace.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Allowed {
    keys: Option<String>,
    locks: Option<String>,
    keyspace: Option<String>,
    can: Vec<Can>,
    /// For a keyspace, in place of those of the rule.
    subjects: Option<Vec<Subject>>,
    #[serde(default)]
    on_request: Vec<Subject>,
}

/// Parses a file that must contain at least one rule. A document without a kind is read as a StorageAccess.
pub(super) fn of_file(
    documents: &Documents<'_>,
    default_name: Option<&str>,
    cluster: Option<&str>,
) -> Result<Rules, Mistake> {
    let mut found = objects(documents)?;
    if let [list] = found[..]
        && let Some(specs) = list.fields().map(Vec::from_iter)
        && specs.iter().any(|(name, spec)| (*name != "spec" || specs.len() > 1) && is_spec(*spec))
        && specs.iter().all(|(_, spec)| is_spec(*spec))
    {
        return specs.into_iter().map(|(name, spec)| Ok((name.to_owned(), parts(spec, spec, "default")?))).collect();
    }
    found.retain(|object| kind(*object).is_none_or(|kind| kind == KIND));
    found.retain(|object| cluster.is_none_or(|cluster| is_for(*object, cluster)));
    if found.is_empty() {
        let selected = cluster.map(|cluster| format!(" for the cluster `{cluster}`")).unwrap_or_default();
        return Err(Mistake::first(format!("the file has no object of kind {KIND}{selected}")));
    }
    if let Some(first) = found.iter().find_map(|object| cluster_of(*object))
        && let Some(other) = found.iter().find(|object| !is_for(**object, first))
    {
        return Err(other
            .mistake(format!("the file has rules for `{first}` and for another cluster; choose one with --cluster")));
    }
    rules(found, default_name)
}

/// Returns the rules in `documents` that apply to `cluster`.
pub fn of_cluster(documents: &Documents<'_>, cluster: &str) -> Result<Rules, Mistake> {
    let mut found = objects(documents)?;
    if let Some(unnamed) = found.iter().find(|object| kind(**object).is_none() && is_like_rule(**object)) {
        return Err(unnamed.mistake(format!("the rule has no kind; add `kind: {KIND}`")));
    }
    found.retain(|object| kind(*object) == Some(KIND) && is_for(*object, cluster));
    rules(found, Some(cluster))
}

/// `spec.cluster` without its namespace.
fn cluster_of(object: Value<'_>) -> Option<&str> {
    object.field("spec")?.field("cluster")?.as_str()?.split('.').next()
}

fn is_for(object: Value<'_>, cluster: &str) -> bool {
    cluster_of(object).is_none_or(|named| named == cluster)
}

/// Returns the name of a rule, its users and its prefixes.
fn names(object: Value<'_>) -> impl Iterator<Item = Value<'_>> {
    let lists = [("subjects", "user"), ("allow", "keys"), ("allow", "locks")].into_iter();
    let items = move |list| object.field("spec")?.field(list)?.items();
    let fields = lists
        .flat_map(move |(list, field)| items(list).into_iter().flatten().filter_map(move |item| item.field(field)));
    let quotas = object.field("spec").and_then(|spec| spec.field("limits")?.field("quotas")?.items());
    let fields = fields.chain(quotas.into_iter().flatten().filter_map(|quota| quota.field("keys")));
    fields.chain(object.field("metadata").and_then(|metadata| metadata.field("name")))
}

fn rules(objects: Vec<Value<'_>>, default_name: Option<&str>) -> Result<Rules, Mistake> {
    let mut rules = Rules::new();
    for object in objects {
        let Document { api_version, metadata, .. } = object.read()?;
        if let Some(other) = api_version.filter(|version| !version.starts_with("annulus.dev/")) {
            return Err(object.mistake(format!("apiVersion: `{other}` is not annulus.dev/v1alpha1")));
        }
        names(object).try_for_each(Value::check_visible)?;
        let name = metadata.name.as_deref().or(default_name);
        let name = name.ok_or_else(|| object.mistake("the rule has no name; add metadata.name, or use --name"))?;
        let namespace = metadata.namespace.as_deref();
        let name = namespace.map_or_else(|| name.to_owned(), |namespace| format!("{namespace}/{name}"));
        let rule = parts(object, object.field("spec").unwrap_or(object), namespace.unwrap_or("default"))?;
        if rules.insert(name.clone(), rule).is_some() {
            return Err(object.mistake(format!("two rules have the name `{name}`; give each its own metadata.name")));
        }
    }
    Ok(rules)
}

fn parts(object: Value<'_>, written: Value<'_>, namespace: &str) -> Result<Parts, Mistake> {
    let spec: Spec = written.read()?;
    let resolve = |subjects: &[Subject]| Vec::from_iter(subjects.iter().map(|subject| subject.resolve(namespace)));
    let subjects = resolve(&spec.subjects);
    let (mut parts, mut allow) = (Parts::default(), Vec::new());
    let is_for_certificates = subjects.iter().any(|subject| subject.user.as_deref() == Some(ALL_CERTIFICATES));
    for (index, item) in spec.allow.into_iter().enumerate() {
        let Allowed { keys, locks, keyspace, can, subjects: own, on_request } = item;
        let is_of_keyspace = own.is_some() || !on_request.is_empty();
        let subjects = own.as_deref().map_or_else(|| subjects.clone(), resolve);
        let place = || written.field("allow")?.items()?.nth(index);
        let mistake = |reason: &str| place().unwrap_or(object).mistake(format!("spec: allow[{index}]: {reason}"));
        match keyspace {
            Some(_) if locks.is_some() => {
                return Err(mistake("the locks of a keyspace are keys, so write `keys` instead of `locks`"));
            }
            Some(name) if name != ALL_KEYSPACES && parts.keyspace_name().is_some_and(|first| *first != name) => {
                return Err(mistake("a subject can have only one keyspace; \"*\" gives a right on all"));
            }
            // A forgotten prefix must not mean all keys.
            Some(_) if keys.is_none() && place().is_some_and(|item| item.field("keys").is_some()) => {
                return Err(mistake("`keys` has no prefix; for the whole keyspace, remove it"));
            }
            Some(name) if name == ALL_KEYSPACES && keys.is_none() && !can.contains(&Can::Read) => {
                return Err(mistake("the rights on a keyspace must be [read] or [read, write]"));
            }
            Some(name)
                if name == ALL_KEYSPACES || keys.is_some() || is_for_certificates || parts.keyspace.is_some() =>
            {
                let rule = parts.prefixes.get_or_insert_with(|| PrefixRule::new(subjects, &name, Vec::new()));
                if rule.keyspace != name {
                    return Err(mistake(
                        "one rule can't have both \"*\" and prefixes of one keyspace; write two rules",
                    ));
                }
                rule.allow.push(Grant::keys(keys.unwrap_or_default(), &can));
                rule.validate().map_err(|reason| mistake(&reason))?;
            }
            Some(name) => {
                let mut rule = KeyspaceRule::new(subjects, name, &can);
                rule.on_request = resolve(&on_request);
                rule.validate().map_err(|reason| place().unwrap_or(object).mistake(format!("spec: {reason}")))?;
                parts.keyspace = Some(rule);
            }
            None if is_of_keyspace => return Err(mistake("`subjects` and `on_request` need `keyspace`")),
            None => {
                let grant = Grant { keys, locks, can };
                grant.validate().map_err(|reason| mistake(&reason))?;
                allow.push(grant);
            }
        }
    }
    let limits = spec.limits.filter(|limits| *limits != Limits::default());
    if !allow.is_empty() || (parts.keyspace.is_none() && parts.prefixes.is_none() && limits.is_none()) {
        let rule = Rule { subjects: subjects.clone(), allow };
        rule.validate().map_err(|reason| object.mistake(format!("spec: {reason}")))?;
        parts.grants = Some(rule);
    }
    if let Some(limits) = limits {
        let place = written.field("limits").unwrap_or(object);
        let rule = limits.rule(&subjects).and_then(|rule| rule.validate().map(|()| rule));
        parts.limits = Some(rule.map_err(|reason| place.mistake(format!("spec.limits: {reason}")))?);
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPEC: &str = "spec:\n  cluster: demo\n  subjects: [{serviceAccount: orders}, {user: alice}]\n  allow:\n    \
                        - {keys: orders/, can: [read, write]}\n";

    fn read(text: &str, default_name: Option<&str>, cluster: Option<&str>) -> Result<Rules, Mistake> {
        of_file(&Documents::parse(text)?, default_name, cluster)
    }

    #[test]
    fn rules_are_named_after_their_metadata_or_the_file() {
        let named =
            format!("kind: StorageAccess\nmetadata: {{name: a, namespace: shop}}\n{}", SPEC.replace("demo", "demo.db"));
        let text = format!(
            "kind: Secret\n---\napiVersion: annulus.dev/v1alpha1\nkind: StorageBackup\n---\n{SPEC}---\n{named}---\n{}",
            SPEC.replace("demo", "other")
        );
        let rules = read(&text, Some("file"), Some("demo")).unwrap();
        let subjects: Vec<String> =
            rules.iter().map(|(name, rule)| format!("{name} {}", rule.grants.as_ref().unwrap().subjects[0])).collect();
        assert_eq!(subjects, ["file system:serviceaccount:default:orders", "shop/a system:serviceaccount:shop:orders"]);
    }

    #[test]
    fn a_listed_rule_with_limits_can_be_applied_again() {
        let limits = "  limits: {requestsPerSecond: 5, quotas: [{keys: a/, maxBytes: 1.5GiB, maxKeys: 7}]}";
        let rules = read(&format!("{SPEC}{limits}"), Some("file"), None).unwrap();
        let rule = rules["file"].limits.as_ref().unwrap();
        assert_eq!((rule.subjects.len(), rule.requests_per_second), (2, Some(5)));
        assert_eq!(rule.quotas, [annulus_access::Quota::new("a/", Some(3 << 29), Some(7))]);
        let listed = serde_json::json!({"spec": rules["file"].to_json()}).to_string();
        assert_eq!(read(&listed, Some("file"), None).unwrap(), rules);
    }

    #[test]
    fn a_listed_rule_with_prefixes_of_a_keyspace_can_be_applied_again() {
        let allow = "[{keyspace: a, can: [read]}, {keyspace: a, keys: b/, can: [write]}]";
        for (user, prefixes) in [("alice", 1), (ALL_CERTIFICATES, 2)] {
            let text = format!("spec: {{subjects: [{{user: '{user}'}}], allow: {allow}}}");
            let rules = read(&text, Some("file"), None).unwrap();
            assert_eq!(rules["file"].prefixes.as_ref().unwrap().allow.len(), prefixes);
            let listed = serde_json::json!({"spec": rules["file"].to_json()}).to_string();
            assert_eq!(read(&listed, Some("file"), None).unwrap(), rules);
        }
    }

    #[test]
    fn a_rule_for_all_keyspaces_can_also_give_an_own_one() {
        let parse =
            |allow: &str| read(&format!("spec: {{subjects: [{{user: a}}], allow: [{allow}]}}"), Some("file"), None);
        let (all, own) = ("{keyspace: '*', can: [read]}", "{keyspace: a, can: [read, write]}");
        for (allow, name) in
            [(all.to_owned(), None), (format!("{all}, {own}"), Some("a")), (format!("{own}, {all}"), Some("a"))]
        {
            let rules = parse(&allow).unwrap();
            let rule = &rules["file"];
            assert_eq!(rule.keyspace_name().map(String::as_str), name);
            assert!(rule.allows_keyspace(Can::Read, "b", b"") && !rule.allows_keyspace(Can::Write, "b", b""));
            let listed = serde_json::json!({"spec": rule.to_json()}).to_string();
            assert_eq!(read(&listed, Some("file"), None).unwrap(), rules);
        }
        let prefix = "{keyspace: a, keys: b, can: [read]}";
        for allow in [format!("{all}, {prefix}"), format!("{prefix}, {all}")] {
            assert!(parse(&allow).unwrap_err().reason.contains("write two rules"));
        }
        assert!(parse("{keyspace: '*', can: [write]}").unwrap_err().reason.contains("[read] or [read, write]"));
    }

    #[test]
    fn a_mistake_is_reported_with_its_line() {
        for (text, line, expected) in [
            (SPEC.replace("write", "wirte"), 5, "wirte"),
            (SPEC.replace("keys", "key"), 5, "unknown field `key`"),
            (SPEC.replace("write", "hold"), 5, "allow[0]"),
            (SPEC.replace("keys", "keyspace"), 5, "the name of a keyspace"),
            (SPEC.replace("keys", "keyspace: a, locks"), 5, "`keys` instead of `locks`"),
            (SPEC.replace("keys: orders/", "keyspace: a, keys: "), 5, "`keys` has no prefix"),
            (SPEC.replace("alice", ALL_CERTIFICATES), 1, "must not start with `system:`"),
            (SPEC.replace("keys: orders/", "keyspace: a") + "    - {keyspace: b, can: [read]}", 6, "only one keyspace"),
            (format!("{SPEC}  limits: {{requestsPerSecond: 0}}"), 6, "at least 1"),
            (format!("{SPEC}  limits: {{quotas: [{{keys: a/}}]}}"), 6, "quotas[0]: it must limit"),
            (format!("{SPEC}  limits: {{quotas: [{{maxKeys: 1}}]}}"), 6, "keys"),
            (format!("{SPEC}  limits: {{quotas: [{{keys: a/, maxKeys: -1}}]}}"), 6, "negative"),
            (format!("{SPEC}  limits: {{quotas: [{{keys: a/, maxBytes: 5m}}]}}"), 6, "a size such as"),
            // A forgotten prefix must not mean all keys.
            (SPEC.replace("orders/", ""), 5, "allow[0]"),
            (SPEC.replace("alice", "alice\u{a0}"), 3, "this is a no-break space"),
            (SPEC.replace("orders/", "\u{200b}orders/"), 5, "this is an invisible character"),
            (format!("{SPEC}metadata:\n  name: \u{a0}a"), 7, "put the value in quotes"),
            (format!("{SPEC}---\n{SPEC}"), 7, "two rules have the name `file`"),
            (format!("{SPEC}---\n{}", SPEC.replace("demo", "other")), 7, "--cluster"),
            (format!("{SPEC}---\napiVersion: annulus.dev/v1alpha1\nkind: StorageAcess"), 8, "has only StorageAccess"),
            (format!("{SPEC}---\nkind: storageaccess\n{SPEC}"), 7, "write `StorageAccess`"),
            (format!("{SPEC}---\nkind: Storage-Access\n{SPEC}"), 7, "write `StorageAccess`"),
            (format!("{SPEC}---\nkind: AccessRule\n{SPEC}"), 7, "has only StorageAccess"),
            (format!("{SPEC}---\napiVersion: v1\nkind: list\nitems: []"), 8, "write `List`"),
            ("kind: Secret".to_owned(), 1, "no object of kind StorageAccess"),
        ] {
            let mistake = read(&text, Some("file"), None).unwrap_err();
            assert!(mistake.line == line && mistake.reason.contains(expected), "{text}\n{mistake}");
        }
        assert!(read(SPEC, None, None).unwrap_err().reason.contains("--name"));
        assert!(read(&SPEC.replace("alice", "'alice\u{a0}'"), Some("file"), None).is_ok());
    }
}
