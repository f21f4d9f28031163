//! Status conditions and status updates for Gateway API objects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::ApiResource;
use kube_ctrl_informer::Key;
use serde_json::{Value, json};

use super::objects::{GatewayApiObject, GatewayApiSpec};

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
            let mut serialized = json!({"type": condition.kind, "status": status, "reason": condition.reason,
                "message": condition.message, "lastTransitionTime": since.unwrap_or_else(now)});
            if let Some(generation) = self.generation {
                serialized["observedGeneration"] = json!(generation);
            }
            serialized
        });
        Value::Array(serialized.collect())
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
        let fields = status.as_object()?;
        let changes = fields.iter().any(|(name, value)| current.get(name) != Some(value));
        changes.then(|| Self {
            resource: ApiResource::erase::<GatewayApiObject<S>>(&()),
            key: Key::from(metadata),
            resource_version: metadata.resource_version.clone(),
            status,
        })
    }
}
