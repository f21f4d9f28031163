//! The rows of a summary's tables of conditions, containers and events. The page takes an empty string as unset.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde::Serialize;
use serde_json::Value;

use super::facts::plain;
use crate::diagnosis::object::EventExt;
use crate::diagnosis::{Container, Object, Observed, describe_exit, event_message};

#[derive(Serialize)]
pub(super) struct ConditionRow {
    #[serde(rename = "type")]
    type_: String,
    status: String,
    reason: String,
    message: String,
    since: String,
}

impl ConditionRow {
    /// Reads untyped JSON, because the fields of a custom resource's condition may have any type.
    pub(super) fn new(condition: &Value) -> Self {
        Self {
            type_: plain(&condition["type"]),
            status: plain(&condition["status"]),
            reason: plain(&condition["reason"]),
            message: plain(&condition["message"]),
            since: plain(&condition["lastTransitionTime"]),
        }
    }
}

#[derive(Serialize)]
pub(super) struct ContainerRow {
    name: String,
    role: &'static str,
    image: Option<String>,
    state: String,
    ready: bool,
    restarts: usize,
    exit: Option<LastExit>,
    requests: Option<BTreeMap<String, Quantity>>,
    limits: Option<BTreeMap<String, Quantity>>,
}

#[derive(Serialize)]
struct LastExit {
    text: String,
    at: String,
}

impl ContainerRow {
    pub(super) fn new(container: &Container<'_>) -> Self {
        let resources = container.spec.resources.as_ref();
        let exit = container.last_exit().map(|exit| LastExit {
            text: describe_exit(exit),
            at: exit.finished_at.as_ref().map_or_default(|time| time.0.to_string()),
        });

        Self {
            name: container.name().to_owned(),
            role: container.noun(),
            image: container.spec.image.clone(),
            state: describe_state(container).to_owned(),
            ready: container.status.ready,
            restarts: container.restarts(),
            exit,
            requests: resources.and_then(|resources| resources.requests.clone()),
            limits: resources.and_then(|resources| resources.limits.clone()),
        }
    }
}

#[derive(Serialize)]
pub(super) struct EventRow {
    #[serde(rename = "type")]
    type_: String,
    reason: String,
    message: String,
    count: i32,
    at: String,
}

impl EventRow {
    pub(super) fn new(object: &Object, event: &Event, observed: &Observed) -> Self {
        // The two Events APIs use different fields.
        let series_count = event.series.as_ref().and_then(|series| series.count);

        Self {
            type_: event.type_.clone().unwrap_or_default(),
            reason: event.reason().to_owned(),
            message: event_message(object, event, observed),
            count: series_count.or(event.count).unwrap_or(1),
            at: event.last_seen().map_or_default(|time| time.to_string()),
        }
    }
}

fn describe_state<'a>(container: &Container<'a>) -> &'a str {
    if container.is_running() {
        return "Running";
    }
    if let Some(waiting) = container.waiting()
        && let Some(reason) = waiting.reason.as_deref()
    {
        return reason;
    }
    match container.terminated() {
        Some(exit) => exit.reason.as_deref().unwrap_or("Terminated"),
        None => "Pending",
    }
}
