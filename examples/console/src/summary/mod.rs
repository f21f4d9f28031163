//! Builds an object's summary page. Like a diagnosis, this is a pure function of the observed objects.

mod facts;
mod relations;

use k8s_openapi::api::core::v1::{Event, Pod};
use kube_api_values::json::items;
use kube_api_values::quantity::parse_nanos;
use serde_json::{Value, json};

use crate::diagnosis::object::{EventExt, Metadata, SpecAndStatus, quantity};
use crate::diagnosis::{
    Container, Object, Observed, TraceOptions, describe_exit, event_message, explain, trace,
};
use facts::plain;

const MAX_EVENTS: usize = 20;

/// Returns the page's `Summary` of `object`. The tables that show any kind alike read `json`, from which it was
/// decoded.
pub(crate) fn summarize(object: &Object, json: &Value, options: &TraceOptions, observed: &Observed) -> Value {
    let routes = trace(object, options, observed);
    let finding = explain(object, &routes, observed);

    let conditions: Vec<Value> = items(&json["status"]["conditions"]).iter().map(condition_row).collect();
    let events: Vec<Value> = observed
        .events(object)
        .into_iter()
        .take(MAX_EVENTS)
        .map(|event| event_row(object, event, observed))
        .collect();

    let mut containers: Vec<Value> = Vec::new();
    let mut limits = json!({});
    if let Object::Pod(pod) = object {
        containers = Container::all(pod).iter().map(container_row).collect();
        limits = json!({"cpu": pod_limit(pod, "cpu"), "memory": pod_limit(pod, "memory")});
    }

    json!({
        "finding": finding,
        "routes": routes,
        "facts": facts::of(json),
        "labels": object.metadata().labels,
        "limits": limits,
        "relations": relations::of(object, observed),
        "conditions": conditions,
        "containers": containers,
        "events": events,
    })
}

/// Returns a pod's limit in cores or bytes, if it has one of its own or each running container has one.
fn pod_limit(pod: &Pod, resource: &str) -> Option<f64> {
    let pod_limits = pod.spec().resources.as_ref().and_then(|resources| resources.limits.as_ref());
    if let Some(limit) = quantity(pod_limits, resource).and_then(parse_amount) {
        return Some(limit);
    }

    let mut total = 0.0;
    for container in Container::all(pod).iter().filter(|container| container.is_running()) {
        total += parse_amount(container.limit(resource)?)?;
    }
    Some(total)
}

/// Parses a quantity as cores or bytes.
pub(crate) fn parse_amount(quantity: &str) -> Option<f64> {
    parse_nanos(quantity).map(|nanos| nanos as f64 / 1e9)
}

fn condition_row(condition: &Value) -> Value {
    json!({
        "type": plain(&condition["type"]),
        "status": plain(&condition["status"]),
        "reason": plain(&condition["reason"]),
        "message": plain(&condition["message"]),
        "since": plain(&condition["lastTransitionTime"]),
    })
}

fn container_row(container: &Container<'_>) -> Value {
    let resources = container.spec.resources.as_ref();
    let exit = container.last_exit().map(|exit| {
        let finished = exit.finished_at.as_ref().map_or_default(|time| time.0.to_string());
        json!({"text": describe_exit(exit), "at": finished})
    });

    json!({
        "name": container.name(),
        "role": container.noun(),
        "image": container.spec.image,
        "state": describe_state(container),
        "ready": container.status.ready,
        "restarts": container.restarts(),
        "exit": exit,
        "requests": resources.and_then(|resources| resources.requests.as_ref()),
        "limits": resources.and_then(|resources| resources.limits.as_ref()),
    })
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

fn event_row(object: &Object, event: &Event, observed: &Observed) -> Value {
    // The two Events APIs use different fields.
    let series_count = event.series.as_ref().and_then(|series| series.count);
    let count = series_count.or(event.count).unwrap_or(1);

    json!({
        "type": event.type_.as_deref().unwrap_or_default(),
        "reason": event.reason(),
        "message": event_message(object, event, observed),
        "count": count,
        "at": event.last_seen().map_or_default(|time| time.to_string()),
    })
}
