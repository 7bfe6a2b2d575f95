//! Generates the description: `paths.json` with the schemas of all bodies.
//!
//! A field is required if it is always written. An optional field is omitted, not null. Bodies can use two keywords that only
//! this module reads: `nullable` allows null in an optional field, and `extends` names a schema with further fields.

use std::borrow::Cow;
use std::collections::BTreeMap;

use annulus_types::id::{ClusterId, MemberId, MomentId};
use schemars::generate::SchemaSettings;
use schemars::transform::{Transform, transform_subschemas};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use super::policy;
use crate::problem::Problem;
use crate::watch::EventName;
use crate::{
    Id, Page, activity, admin, backup, batch, caller, check, health, key, keyspace, keyspace_keys, lock, overview,
    owners, plan, recovery, ring, role, timeline, txn, usage, watch,
};

const PATHS: &str = include_str!("paths.json");
/// The place of the schemas in [`PATHS`]. They are inserted as text, so that the paths keep their order.
const PLACE: &str = r#""schemas": {}"#;
const DEFINITIONS: &str = "/components/schemas/";

/// Returns the content of `openapi.json`.
pub(super) fn description() -> String {
    let schemas = serde_json::to_string_pretty(&schemas()).unwrap().replace('\n', "\n    ");
    PATHS.replacen(PLACE, &format!(r#""schemas": {schemas}"#), 1)
}

/// Returns the schemas of the bodies that `paths.json` names, and of all types in them.
fn schemas() -> BTreeMap<String, Schema> {
    let settings = SchemaSettings::draft2020_12().for_serialize();
    let mut generator = settings.with(|settings| settings.definitions_path = DEFINITIONS.into()).into_generator();
    macro_rules! add {
        ($($body:ty),* $(,)?) => { $(generator.subschema_for::<$body>();)* };
    }
    type Object = Map<String, Value>;
    add!(key::KeysDeleted, key::Touch<Vec<key::KeyTtl>>, key::Touched<Problem>, WatchEvent, ring::Ring);
    add!(batch::Batch<Vec<batch::BatchItem>>, batch::BatchResult<Problem>);
    add!(lock::LockWish, lock::LockGranted, lock::LockPlace, lock::LockRenewal, lock::LockRenewed);
    add!(lock::LockRenewals<Vec<lock::NamedRenewal>>, lock::LocksRenewed<Problem>);
    add!(txn::Txn, txn::TxnDone, txn::TxnFate, txn::TxnList, plan::Plan, plan::History);
    add!(admin::Status<policy::MemberSecurity>, admin::Bootstrap, admin::Bootstrapped, admin::Members);
    add!(admin::MembersChanged, admin::ReplicationFactor, admin::EpochChanged, admin::Evicted, admin::EvictionEnded);
    add!(policy::VersionedPolicy, admin::PolicyChanged, check::Check);
    add!(keyspace::KeyspaceList, keyspace::KeyspaceSettings);
    add!(recovery::RecoveryPreview, recovery::RecoveryConfirmation, recovery::Recovered);
    add!(backup::Keep, backup::MomentList, backup::BackupPart<Object, Object>);
    add!(backup::RestoreBegin, backup::RestoreFinish, backup::Restore);
    add!(backup::KeyspaceLoadBegin, backup::KeyspaceLoadFinish, backup::KeyspaceLoad);
    add!(role::RoleState, role::RoleChange);
    add!(health::Health, timeline::Timeline, timeline::Revisions, caller::Caller, keyspace_keys::KeyspaceKeys);
    add!(owners::WatchList, owners::LeaseList, owners::KeyspaceLockList);
    add!(activity::Top, activity::SlowRequests, activity::AuditLog, usage::Usage);
    add!(overview::Overview, overview::BackupFinished);
    let pages = [
        ("Page".to_owned(), Page::<key::Item>::json_schema(&mut generator)),
        ("LockPage".to_owned(), Page::<lock::Lock>::json_schema(&mut generator)),
    ];
    let named = generator.take_definitions(false).into_iter().map(|(name, schema)| (name, schema.try_into().unwrap()));
    let mut schemas: BTreeMap<String, Schema> = named.chain(pages).collect();
    schemas.values_mut().for_each(|schema| Conventions.transform(schema));
    schemas
}

/// Converts the output of schemars into the style of the description.
struct Conventions;

impl Transform for Conventions {
    fn transform(&mut self, schema: &mut Schema) {
        let Some(keywords) = schema.as_object_mut() else { return };
        let required = keywords.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
        for (name, field) in keywords.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
            let field = field.as_object_mut().expect("a field has a type");
            if field.remove("nullable").is_none() && !required.contains(&json!(name)) {
                remove_null(field);
            }
            if let Some(choices) = field.remove("anyOf") {
                field.insert("oneOf".to_owned(), choices);
            }
            if name.ends_with("_base64") {
                field.insert("contentEncoding".to_owned(), json!("base64"));
            }
        }
        keywords.retain(|keyword, value| !is_only_for_rust(keyword, value));
        if let Some(Value::String(description)) = keywords.get_mut("description") {
            *description = join_lines(description);
        }
        if let Some(Value::String(base)) = keywords.remove("extends") {
            *schema = json_schema!({"allOf": [{"$ref": format!("#{DEFINITIONS}{base}")}, schema]});
        }
        if let Some(content) = schema.get_mut("contentSchema") {
            self.transform(content.try_into().unwrap());
        }
        transform_subschemas(self, schema);
    }
}

/// Whether a keyword describes only the Rust type: the size of a number, or the value of a field that older releases omit.
fn is_only_for_rust(keyword: &str, value: &Value) -> bool {
    match keyword {
        "format" => value.as_str().is_some_and(|format| format.starts_with("uint") || format == "double"),
        "maximum" => *value == u16::MAX,
        "default" => [json!(null), json!(false), json!(0), json!(""), json!([])].contains(value),
        "additionalProperties" => *value == true,
        _ => false,
    }
}

fn remove_null(field: &mut Map<String, Value>) {
    if let Some(Value::Array(types)) = field.get("type") {
        field["type"] = types.iter().find(|name| *name != "null").unwrap().clone();
    }
    if let Some(Value::Object(present)) = field.remove("anyOf").map(|mut choices| choices[0].take()) {
        field.extend(present);
    }
}

/// Removes the line breaks of a doc comment, except between paragraphs and between the items of a list.
fn join_lines(comment: &str) -> String {
    let join = |item: &str| item.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let paragraph = |text: &str| text.split("\n- ").map(join).collect::<Vec<_>>().join("\n- ");
    comment.split("\n\n").map(paragraph).collect::<Vec<_>>().join("\n\n")
}

/// The lines of a server-sent event.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "an event is not JSON, so only its schema is used")]
struct WatchEvent {
    /// `put`, `delete` and `lock` report a change. `progress`: all events up to this id have been sent. `reset`: the current
    /// state follows, up to the next `progress`; keys that do not appear no longer exist. `error`: the watch has ended;
    /// reconnect with the last id. Ignore unknown events.
    #[schemars(skip_serializing_if = "Option::is_none", extend("examples" = EventName::ALL))]
    event: Option<String>,
    /// Opaque text that is safe in a URL.
    #[schemars(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[schemars(skip_serializing_if = "Option::is_none", schema_with = "event_data")]
    data: Option<String>,
}

fn event_data(generator: &mut SchemaGenerator) -> Schema {
    let schema_of = |event: &EventName| {
        let mut schema = match event {
            EventName::Put => generator.subschema_for::<key::Item>(),
            EventName::Delete => generator.subschema_for::<watch::DeleteEvent>(),
            EventName::Lock => generator.subschema_for::<watch::LockEvent>(),
            EventName::Progress => generator.subschema_for::<watch::ProgressEvent>(),
            EventName::Reset => generator.subschema_for::<watch::ResetEvent>(),
            EventName::Error => generator.subschema_for::<Problem>(),
        };
        schema.insert("title".to_owned(), json!(event));
        schema
    };
    let events: Vec<Schema> = EventName::ALL.iter().map(schema_of).collect();
    json_schema!({"type": "string", "contentMediaType": "application/json", "contentSchema": {"anyOf": events}})
}

macro_rules! id_schemas {
    ($($id:ident, inline: $inline:literal, $keyword:literal: $value:literal;)*) => {$(
        impl JsonSchema for Id<$id> {
            fn inline_schema() -> bool {
                $inline
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($id).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({"type": "string", $keyword: $value})
            }
        }
    )*};
}

id_schemas! {
    ClusterId, inline: false, "format": "uuid";
    MemberId, inline: false, "pattern": "^[0-9a-f]{16}$";
    MomentId, inline: true, "pattern": "^[0-9a-fA-F]{16}$";
}
