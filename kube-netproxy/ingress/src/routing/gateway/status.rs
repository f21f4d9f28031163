//! Status conditions and status updates for Gateway API objects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::ApiResource;
use kube_api_values::json::items;
use kube_ctrl_informer::Key;
use serde_json::{Value, json};

use crate::resources::gateway_api::{GatewayApiObject, GatewayApiSpec};

/// Longer messages are cut. The API allows 32,768 characters, but a route repeats them for each parent.
const MAX_MESSAGE_LENGTH: usize = 4096;

/// A status condition, without its timestamp and generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) kind: &'static str,
    pub(super) is_true: bool,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Condition {
    /// Creates a true condition whose reason is the same as its type.
    pub(super) fn new_true(kind: &'static str) -> Self {
        Self { kind, is_true: true, reason: kind, message: String::new() }
    }

    pub(super) fn new_false(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, is_true: false, reason, message: message.into() }
    }

    /// Creates a false `Accepted` condition.
    pub(super) fn not_accepted(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new_false("Accepted", reason, message)
    }

    /// Creates a false `Programmed` condition.
    pub(super) fn not_programmed(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new_false("Programmed", reason, message)
    }

    /// Creates a false `ResolvedRefs` condition.
    pub(super) fn unresolved(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new_false("ResolvedRefs", reason, message)
    }
}

/// The current time and the object's generation, for `lastTransitionTime` and `observedGeneration`.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConditionContext {
    pub(super) now: Timestamp,
    pub(super) generation: Option<i64>,
}

impl ConditionContext {
    /// Serializes the `desired` conditions of a status, which replace the stored list `current`.
    pub(super) fn conditions(self, desired: &[Condition], current: &Value) -> Value {
        desired.iter().map(|condition| self.serialize(condition, items(current))).collect()
    }

    fn serialize(self, condition: &Condition, current: &[Value]) -> Value {
        let status = if condition.is_true { "True" } else { "False" };

        // A condition whose status is unchanged keeps its time, or every rebuild would cause a write.
        let unchanged =
            current.iter().find(|stored| stored["type"] == condition.kind && stored["status"] == status);
        let last_transition = match unchanged.and_then(|stored| stored["lastTransitionTime"].as_str()) {
            Some(time) => time.to_owned(),
            None => self.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        };

        json!(SerializedCondition {
            kind: condition.kind,
            status,
            reason: condition.reason,
            message: format!("{:.MAX_MESSAGE_LENGTH$}", condition.message),
            last_transition_time: last_transition,
            observed_generation: self.generation,
        })
    }
}

/// A `metav1.Condition` whose time is text, so that a stored one is repeated exactly.
#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct SerializedCondition {
    #[serde(rename = "type")]
    kind: &'static str,
    status: &'static str,
    reason: &'static str,
    message: String,
    last_transition_time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    observed_generation: Option<i64>,
}

/// Builds a status list that controllers share: a route's `parents` or a policy's `ancestors`.
pub(super) struct ControllerEntries<'a> {
    current: &'a [Value],
    /// The field of an entry that names the parent or ancestor.
    reference_field: &'static str,
    controller: &'a str,
    context: ConditionContext,
    entries: Vec<Value>,
}

impl<'a> ControllerEntries<'a> {
    /// Starts with the entries of other controllers.
    pub(super) fn new(
        current: &'a Value,
        reference_field: &'static str,
        controller: &'a str,
        context: ConditionContext,
    ) -> Self {
        let current = items(current);
        let entries = current.iter().filter(|entry| entry["controllerName"] != controller).cloned().collect();
        Self { current, reference_field, controller, context, entries }
    }

    /// Adds this controller's entry for a parent or ancestor.
    pub(super) fn push(&mut self, reference: &Value, conditions: &[Condition]) {
        let field = self.reference_field;
        let controller = self.controller;

        let stored = self
            .current
            .iter()
            .find(|entry| entry["controllerName"] == controller && entry[field] == *reference);
        let stored_conditions = stored.map_or(&Value::Null, |entry| &entry["conditions"]);

        let conditions = self.context.conditions(conditions, stored_conditions);
        self.entries.push(json!({field: reference, "controllerName": controller, "conditions": conditions}));
    }

    /// Returns the list, or `None` if it was and stays empty.
    pub(super) fn finish(mut self, max_entries: usize) -> Option<Vec<Value>> {
        self.entries.truncate(max_entries);
        if self.entries.is_empty() && self.current.is_empty() {
            return None;
        }
        Some(self.entries)
    }
}

/// A pending update of an object's status.
#[derive(Debug, Clone)]
pub(crate) struct StatusUpdate {
    pub(crate) resource: ApiResource,
    pub(crate) key: Key,
    /// The resourceVersion that the update is based on, since other controllers may write the same status.
    pub(crate) resource_version: Option<String>,
    pub(crate) status: Value,
}

impl StatusUpdate {
    /// Creates an update, or returns `None` if the current status already has these values.
    pub(super) fn new<S: GatewayApiSpec>(
        metadata: &ObjectMeta,
        current: &Value,
        status: Value,
    ) -> Option<Self> {
        Self::for_resource(&ApiResource::erase::<GatewayApiObject<S>>(&()), metadata, current, status)
    }

    /// Creates an update like [`Self::new`], for an object whose kind is known only at run time.
    pub(super) fn for_resource(
        resource: &ApiResource,
        metadata: &ObjectMeta,
        current: &Value,
        status: Value,
    ) -> Option<Self> {
        // The update is a merge patch, so other fields of the current status do not matter.
        let fields = status.as_object()?;
        if fields.iter().all(|(name, value)| current.get(name) == Some(value)) {
            return None;
        }

        Some(Self {
            resource: resource.clone(),
            key: Key::from(metadata),
            resource_version: metadata.resource_version.clone(),
            status,
        })
    }
}
