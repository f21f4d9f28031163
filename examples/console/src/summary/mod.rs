//! Builds an object's summary page. Like a diagnosis, this is a pure function of the observed objects.

mod facts;
mod relations;

use kube_api_values::quantity::parse_nanos;
use serde_json::{Value, json};

use crate::diagnosis::object::{last_seen, plain};
use crate::diagnosis::{Container, Observed, TraceOptions, describe_exit, event_message, explain, trace};
use crate::target::{items, text};

const MAX_EVENTS: usize = 20;

pub(crate) fn summarize(object: &Value, options: &TraceOptions, observed: &Observed) -> Value {
    let routes = trace(object, options, observed);
    let finding = explain(object, &routes, observed);
    let containers = if object["kind"] == "Pod" { Container::all(object) } else { Vec::new() };
    json!({
        "finding": finding,
        "routes": routes,
        "facts": facts::of(object),
        "labels": object["metadata"]["labels"],
        "limits": {"cpu": limit(object, "cpu"), "memory": limit(object, "memory")},
        "relations": relations::of(object, observed),
        "conditions": Vec::from_iter(items(&object["status"]["conditions"]).iter().map(condition)),
        "containers": Vec::from_iter(containers.iter().map(container)),
        "events": Vec::from_iter(observed.events(object).into_iter().take(MAX_EVENTS).map(|it| event(object, it, observed))),
    })
}

/// Returns a running pod's limit in cores or bytes, if it has one of its own or each container has one.
fn limit(pod: &Value, resource: &str) -> Option<f64> {
    let of = |spec: &Value| Some(parse_nanos(spec["resources"]["limits"][resource].as_str()?)? as f64 / 1e9);
    let running = Container::all(pod).into_iter().filter(Container::is_running);
    of(&pod["spec"]).or_else(|| running.map(|container| of(container.spec)).sum())
}

fn condition(condition: &Value) -> Value {
    let field = |name: &str| plain(&condition[name]);
    json!({"type": field("type"), "status": field("status"), "reason": field("reason"), "message": field("message"),
        "since": field("lastTransitionTime")})
}

fn container(container: &Container<'_>) -> Value {
    let state = &container.status["state"];
    let resources = &container.spec["resources"];
    let state = match (state["waiting"]["reason"].as_str(), state.get("terminated")) {
        _ if container.is_running() => "Running",
        (Some(reason), _) => reason,
        (None, Some(exit)) => exit["reason"].as_str().unwrap_or("Terminated"),
        (None, None) => "Pending",
    };
    let exit =
        container.last_exit().map(|it| json!({"text": describe_exit(it), "at": text(&it["finishedAt"])}));
    json!({"name": container.name(), "role": container.noun(), "image": container.spec["image"], "state": state,
        "ready": container.status["ready"] == true, "restarts": container.restarts(), "exit": exit,
        "requests": resources["requests"], "limits": resources["limits"]})
}

fn event(object: &Value, event: &Value, observed: &Observed) -> Value {
    let count = event["series"]["count"].as_u64().or(event["count"].as_u64()).unwrap_or(1);
    json!({"type": text(&event["type"]), "reason": text(&event["reason"]), "message": event_message(object, event, observed),
        "count": count, "at": last_seen(event)})
}
