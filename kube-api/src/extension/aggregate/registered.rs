use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{GROUP, PLURAL};
use crate::catalog::view::Objects;

/// Who looks after an `APIService`: `onstart` or `true` for this server, anything else for nobody.
pub(super) const LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";

/// An `APIService` as it is stored, as far as it matters here.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Registered {
    pub(super) name: String,
    pub(super) uid: String,
    /// The value of [`LABEL`].
    pub(super) managed: String,
    pub(super) spec: Value,
    /// The condition `Available`, or `null`.
    pub(super) available: Value,
}

impl Registered {
    pub(super) fn all(objects: &Objects) -> Vec<Self> {
        objects.of(GROUP, PLURAL).map(Self::new).collect()
    }

    pub(super) fn new(object: &Value) -> Self {
        let managed = object.at("/metadata/labels").and_then(|labels| labels.get(LABEL)?.as_str());
        let mut conditions = object.at("/status/conditions").and_then(Value::as_array).into_iter().flatten();
        Self {
            name: meta(object, "name").to_owned(),
            uid: meta(object, "uid").to_owned(),
            managed: managed.unwrap_or_default().to_owned(),
            spec: object["spec"].clone(),
            available: conditions.find(|one| one["type"] == "Available").cloned().unwrap_or_default(),
        }
    }

    /// Whether it names a Service that answers, and not this server.
    pub(super) fn is_remote(&self) -> bool {
        self.spec.get("service").is_some_and(Value::is_object)
    }

    /// Whether the condition says this already; since when is of no concern.
    pub(super) fn says(&self, status: &str, reason: &str, message: &str) -> bool {
        let known = ["/status", "/reason", "/message"].map(|key| text(&self.available, key));
        known == [status, reason, message]
    }
}
