//! Status conditions and status updates for Gateway API objects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::ApiResource;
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
}

/// The current time and the object's generation, for `lastTransitionTime` and `observedGeneration`.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConditionTimeAndGeneration {
    pub(super) now: Timestamp,
    pub(super) generation: Option<i64>,
}

impl ConditionTimeAndGeneration {
    /// Serializes conditions for a status. A condition whose status is unchanged keeps its `lastTransitionTime`.
    pub(super) fn conditions(self, desired: &[Condition], current: &Value) -> Value {
        let current = current.as_array().map(Vec::as_slice).unwrap_or_default();
        let serialized = desired.iter().map(|condition| {
            let status = if condition.is_true { "True" } else { "False" };
            let same = current.iter().find(|old| old["type"] == condition.kind && old["status"] == status);
            let since = same.and_then(|old| old["lastTransitionTime"].as_str()).map(str::to_owned);
            let now = || self.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
            let message = format!("{:.MAX_MESSAGE_LENGTH$}", condition.message);
            let mut serialized = json!({"type": condition.kind, "status": status, "reason": condition.reason,
                "message": message, "lastTransitionTime": since.unwrap_or_else(now)});
            if let Some(generation) = self.generation {
                serialized["observedGeneration"] = json!(generation);
            }
            serialized
        });
        Value::Array(serialized.collect())
    }
}

/// Builds a status list that controllers share: a route's `parents` or a policy's `ancestors`.
pub(super) struct ControllerEntries<'a> {
    current: &'a [Value],
    /// The field of an entry that names the parent or ancestor.
    reference_field: &'static str,
    controller: &'a str,
    context: ConditionTimeAndGeneration,
    entries: Vec<Value>,
}

impl<'a> ControllerEntries<'a> {
    /// Starts with the entries of other controllers.
    pub(super) fn new(
        current: &'a Value,
        reference_field: &'static str,
        controller: &'a str,
        context: ConditionTimeAndGeneration,
    ) -> Self {
        let current = current.as_array().map(Vec::as_slice).unwrap_or_default();
        let entries = current.iter().filter(|entry| entry["controllerName"] != controller).cloned().collect();
        Self { current, reference_field, controller, context, entries }
    }

    pub(super) fn push(&mut self, reference: &Value, conditions: &[Condition]) {
        let field = self.reference_field;
        let controller = self.controller;
        let old =
            self.current.iter().find(|old| old["controllerName"] == controller && old[field] == *reference);
        let conditions =
            self.context.conditions(conditions, old.map_or(&Value::Null, |old| &old["conditions"]));
        self.entries.push(json!({field: reference, "controllerName": controller, "conditions": conditions}));
    }

    /// Returns the list, or `None` if it was and stays empty.
    pub(super) fn finish(mut self, max_entries: usize) -> Option<Vec<Value>> {
        self.entries.truncate(max_entries);
        (!self.entries.is_empty() || !self.current.is_empty()).then_some(self.entries)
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

    pub(super) fn for_resource(
        resource: &ApiResource,
        metadata: &ObjectMeta,
        current: &Value,
        status: Value,
    ) -> Option<Self> {
        let fields = status.as_object()?;
        let changes = fields.iter().any(|(name, value)| current.get(name) != Some(value));
        changes.then(|| Self {
            resource: resource.clone(),
            key: Key::from(metadata),
            resource_version: metadata.resource_version.clone(),
            status,
        })
    }
}
