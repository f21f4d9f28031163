//! Separates stored objects from their `managedFields`.
#![expect(missing_docs, reason = "internal")]

use bytes::Bytes;
use kube_api_schema::error::Result;
use kube_api_schema::nesting;
use kube_api_schema::object;
use kube_store::Revision;
use serde_json::Value;
use tracing::debug;

use super::cross_version::Conversions;
use super::managers::FieldManagers;

/// A stored object, with its `managedFields` kept separately as JSON text: most writes never inspect them,
/// and parsing them would cost as much as parsing the rest.
#[derive(Debug)]
pub struct LiveObject {
    pub object: Value,
    /// The `managedFields` as JSON text; empty if there are none.
    pub managed_fields: String,
    /// The conversions that field management needs for a write of this object.
    pub conversions: Conversions,
}

impl LiveObject {
    pub fn read(stored: &Bytes, revision: Revision) -> Result<Self> {
        let conversions = Conversions::default();
        if let Some((rest, managed_fields)) = object::split_managed_fields(stored) {
            return Ok(Self { object: object::decode(&rest, revision)?, managed_fields, conversions });
        }

        // The object has no `managedFields`, or its JSON is not compact enough to be split as text.
        let mut object = object::decode(stored, revision)?;
        let managed_fields = match take_managed_fields(&mut object) {
            Some(Value::Array(entries)) if !entries.is_empty() => Value::Array(entries).to_string(),
            _ => String::new(),
        };
        Ok(Self { object, managed_fields, conversions })
    }

    /// Returns the complete object, including its `managedFields`.
    pub fn to_full_object(&self) -> Value {
        with_managed_fields(self.object.clone(), &self.managed_fields)
    }
}

/// Inserts `managedFields`, given as JSON text, into an object.
pub fn with_managed_fields(mut object: Value, managed_fields: &str) -> Value {
    if managed_fields.is_empty() {
        return object;
    }

    match nesting::parse(managed_fields.as_bytes()) {
        Ok(managed_fields) => {
            object::set_meta(&mut object, "managedFields", managed_fields);
        }
        Err(error) => debug!(%error, "an object's managedFields cannot be parsed and are left out"),
    }
    object
}

fn take_managed_fields(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.remove("managedFields")
}

/// Removes and parses the `managedFields` that a client sent. An empty list or a single empty entry clears
/// them. Returns `None` if they equal `stored`, since most clients send them back unchanged, or if they are
/// malformed; malformed ones stay in the object for type validation to report.
pub fn take_client_managed_fields(object: &mut Value, stored: &str) -> Option<FieldManagers> {
    let given = object.get("metadata")?.get("managedFields")?;
    if serde_json::to_string(given).is_ok_and(|given| given == stored) {
        take_managed_fields(object);
        return None;
    }

    let managers = match given.as_array()?.as_slice() {
        [] => FieldManagers::default(),
        [Value::Object(entry)] if entry.is_empty() => FieldManagers::default(),
        entries => match FieldManagers::from_client(entries) {
            Ok(managers) => managers,
            Err(error) => {
                debug!(?error, "the submitted managedFields are malformed and are not used");
                return None;
            }
        },
    };
    take_managed_fields(object);
    Some(managers)
}

/// Resets the `computed` `managedFields` of a write that would change nothing but their timestamps, so that
/// watchers get no event. A request may differ from the object in ways that defaulting or admission undoes.
pub fn ignore_timestamp_only_change(computed: &mut String, before: &str, old: &Value, new: &Value) {
    if computed != before
        && old == new
        && FieldManagers::parse(computed).eq_ignoring_timestamps(&FieldManagers::parse(before))
    {
        before.clone_into(computed);
    }
}
