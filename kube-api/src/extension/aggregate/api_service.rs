//! The aggregator's view of a stored `APIService`.

use kube_api_schema::object::{list, meta, text};
use serde_json::Value;

use super::status::AvailableCondition;
use super::{GROUP, PLURAL};
use crate::catalog::view::WatchedObjects;

/// The label that marks an `APIService` as managed by this server, with the value `onstart` or `true`. Any
/// other value means unmanaged.
pub(super) const AUTOMANAGED_LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";

/// The times at which this server recreates and corrects an `APIService` that it manages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncPolicy {
    /// After every change.
    Always,
    /// Only at startup.
    OnStart,
}

impl SyncPolicy {
    /// Parses the value of the [`AUTOMANAGED_LABEL`] label. Returns `None` if it means unmanaged.
    fn from_label(value: &str) -> Option<Self> {
        [Self::Always, Self::OnStart].into_iter().find(|policy| policy.label() == value)
    }

    /// Returns the value for the [`AUTOMANAGED_LABEL`] label.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Always => "true",
            Self::OnStart => "onstart",
        }
    }
}

/// The fields of a stored `APIService` that the aggregator uses.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ApiServiceInfo {
    pub(super) name: String,
    pub(super) uid: String,
    /// The policy in the [`AUTOMANAGED_LABEL`] label, or `None` if this server does not manage the object.
    pub(super) sync: Option<SyncPolicy>,
    pub(super) spec: Value,
    /// The `Available` condition, or `null`.
    pub(super) available: Value,
}

impl ApiServiceInfo {
    pub(super) fn list(objects: &WatchedObjects) -> Vec<Self> {
        objects.list(GROUP, PLURAL).map(Self::new).collect()
    }

    pub(super) fn new(object: &Value) -> Self {
        let managed = object["metadata"]["labels"][AUTOMANAGED_LABEL].as_str();
        let available =
            list(object, "/status/conditions").iter().find(|condition| condition["type"] == "Available");
        Self {
            name: meta(object, "name").to_owned(),
            uid: meta(object, "uid").to_owned(),
            sync: managed.and_then(SyncPolicy::from_label),
            spec: object["spec"].clone(),
            available: available.cloned().unwrap_or_default(),
        }
    }

    /// Whether the API is served by a Service rather than locally.
    pub(super) fn is_remote(&self) -> bool {
        self.spec.get("service").is_some_and(Value::is_object)
    }

    /// Whether the `Available` condition has this status, reason and message. Ignores `lastTransitionTime`.
    pub(super) fn has_condition(&self, condition: &AvailableCondition) -> bool {
        text(&self.available, "/status") == condition.status.as_str()
            && text(&self.available, "/reason") == condition.reason
            && text(&self.available, "/message") == condition.message
    }
}
