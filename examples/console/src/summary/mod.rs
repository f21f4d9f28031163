//! Builds an object's summary page. Like a diagnosis, this is a pure function of the observed objects.

mod facts;
mod relations;
mod rows;

use k8s_openapi::api::core::v1::Pod;
use kube_api_values::json::items;
use kube_api_values::quantity::parse_nanos;
use serde::Serialize;
use serde_json::Value;

use crate::diagnosis::object::{Labels, Metadata, SpecAndStatus, quantity};
use crate::diagnosis::{Container, Finding, Object, Observed, Route, TraceOptions, explain, trace};
use relations::Relation;
use rows::{ConditionRow, ContainerRow, EventRow};

const MAX_EVENTS: usize = 20;
const NANOS_PER_UNIT: f64 = 1e9;

/// The content of an object's summary page.
#[derive(Serialize)]
pub(crate) struct Summary {
    finding: Option<Finding>,
    routes: Vec<Route>,
    /// The label and the text of each field that is shown.
    facts: Vec<(&'static str, String)>,
    labels: Option<Labels>,
    limits: Limits,
    relations: Vec<Relation>,
    conditions: Vec<ConditionRow>,
    containers: Vec<ContainerRow>,
    events: Vec<EventRow>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Limits {
    /// A pod's limits, in cores and in bytes.
    Pod { cpu: Option<f64>, memory: Option<f64> },
    /// Other kinds have no limits. The braces make this an empty JSON object instead of null.
    OtherKind {},
}

/// Summarizes `object`. The tables that show any kind alike read `json`, from which it was decoded.
pub(crate) fn summarize(
    object: &Object,
    json: &Value,
    options: &TraceOptions,
    observed: &Observed,
) -> Summary {
    let routes = trace(object, options, observed);
    let finding = explain(object, &routes, observed);

    let conditions = items(&json["status"]["conditions"]).iter().map(ConditionRow::new).collect();
    let events = observed
        .events(object)
        .into_iter()
        .take(MAX_EVENTS)
        .map(|event| EventRow::new(object, event, observed))
        .collect();

    let mut containers = Vec::new();
    let mut limits = Limits::OtherKind {};
    if let Object::Pod(pod) = object {
        containers = Container::all(pod).iter().map(ContainerRow::new).collect();
        limits = Limits::Pod { cpu: pod_limit(pod, "cpu"), memory: pod_limit(pod, "memory") };
    }

    Summary {
        finding,
        routes,
        facts: facts::of(json),
        labels: object.metadata().labels.clone(),
        limits,
        relations: relations::of(object, observed),
        conditions,
        containers,
        events,
    }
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
    parse_nanos(quantity).map(|nanos| nanos as f64 / NANOS_PER_UNIT)
}
