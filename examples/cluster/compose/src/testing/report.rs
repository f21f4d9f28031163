//! Builds the diagnostic report for a wait that failed, similar to `kubectl describe`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Event, Pod};
use kube::Api;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube_api_values::json::{items, text};
use serde_json::{Value, json};

use super::TestCluster;
use super::builder::SEED_VARIABLE;
use super::readiness::is_ready;

/// The maximum number of pods in a report, and of Events per object.
const MAX_ITEMS: usize = 10;
/// The maximum number of characters of a field's value.
const MAX_VALUE_CHARS: usize = 120;
/// The maximum number of characters of a line about a failing controller.
const MAX_FAILURE_CHARS: usize = 400;

/// Describes the object, the pods in its namespace that are neither ready nor succeeded, the refused requests and
/// the failures of custom controllers.
pub(super) async fn failure_report(
    cluster: &TestCluster,
    resource: &ApiResource,
    object: &Value,
    namespace: &str,
) -> String {
    let mut events = list(Api::all_with(cluster.admin(), &ApiResource::erase::<Event>(&()))).await;
    events.sort_by_key(|event| text(&event["metadata"]["resourceVersion"]).parse::<u64>().ok());

    // The object may itself be a pod, which must not be described twice.
    let mut pods = unready_pods(cluster, namespace).await;
    pods.retain(|pod| pod["metadata"]["uid"] != object["metadata"]["uid"]);

    let mut lines = if object.is_null() {
        let reason = cluster.not_served(resource).await;
        vec![reason.unwrap_or_else(|| "it does not exist".to_owned())]
    } else {
        describe(object, &events)
    };

    for pod in pods.iter().take(MAX_ITEMS) {
        lines.extend(describe(pod, &events));
    }
    if pods.len() > MAX_ITEMS {
        lines.push(format!("and {} more pods that are not ready", pods.len() - MAX_ITEMS));
    }

    lines.extend(cluster.network.refusals.describe());
    lines.extend(describe_controllers(cluster));
    lines.extend(describe_setup(cluster));
    lines.iter().flat_map(|line| ["\n", line.trim_end()]).collect()
}

async fn unready_pods(cluster: &TestCluster, namespace: &str) -> Vec<Value> {
    let mut pods = list(cluster.dynamic_api(&ApiResource::erase::<Pod>(&()), namespace)).await;

    // List items lack their kind.
    for pod in &mut pods {
        pod["apiVersion"] = "v1".into();
        pod["kind"] = "Pod".into();
    }

    pods.retain(|pod| !is_ready(pod) && pod["status"]["phase"] != "Succeeded");
    pods
}

fn describe_controllers(cluster: &TestCluster) -> Vec<String> {
    let failures = cluster.controller_failures.describe();
    if failures.is_empty() {
        return Vec::new();
    }

    let mut lines = vec!["failing controllers, the latest error last:".to_owned()];
    for failure in &failures {
        lines.push(format!("  {}", shorten(failure, MAX_FAILURE_CHARS)));
    }
    lines
}

/// Describes the likely mistakes in the test itself, and how to repeat the run.
fn describe_setup(cluster: &TestCluster) -> Vec<String> {
    // Each node has its own copy of a script, and a match on one node is enough.
    let mut scripts = BTreeMap::<String, bool>::new();
    for (selector, has_applied) in cluster.nodes().iter().flat_map(|node| node.runtime().applied_scripts()) {
        *scripts.entry(selector.to_string()).or_default() |= has_applied;
    }

    let mut lines = Vec::new();
    for (selector, has_applied) in scripts {
        if !has_applied {
            lines.push(format!("the script for {selector} never matched"));
        }
    }

    let pending = cluster.pending_faults();
    if pending > 0 {
        lines.push(format!("faults that no request has triggered: {pending}"));
    }
    if cluster.assembly().supervisor().shutdown().is_cancelled() {
        lines.push("the cluster has stopped".to_owned());
    }

    lines.push(format!("seed: {SEED_VARIABLE}={}", cluster.seed()));
    lines
}

/// Lists objects, or nothing if their kind is not served.
async fn list(api: Api<DynamicObject>) -> Vec<Value> {
    let Ok(list) = api.list(&ListParams::default()).await else { return Vec::new() };
    list.items.iter().map(|object| json!(object)).collect()
}

/// Describes an object's phase, finalizers, conditions, containers and latest Events.
fn describe(object: &Value, events: &[Value]) -> Vec<String> {
    let metadata = &object["metadata"];
    let status = &object["status"];
    let mut lines =
        vec![format!("{} {} {}", text(&object["kind"]), text(&metadata["name"]), text(&status["phase"]))];

    if !metadata["deletionTimestamp"].is_null() {
        lines.push(format!("  terminating, finalizers: {}", json!(items(&metadata["finalizers"]))));
    }
    for condition in items(&status["conditions"]) {
        let name = text(&condition["type"]);
        let value = text(&condition["status"]);
        lines.push(format!("  condition {name}={value} {}", reason_and_message(condition)));
    }
    lines.extend(describe_containers(status));

    let own_events: Vec<_> =
        events.iter().filter(|event| event["involvedObject"]["uid"] == metadata["uid"]).collect();
    let first_shown = own_events.len().saturating_sub(MAX_ITEMS);
    for event in &own_events[first_shown..] {
        lines.push(format!("  event {} {}", text(&event["type"]), reason_and_message(event)));
    }
    lines
}

/// Describes the containers that keep a pod with this `status` from running.
fn describe_containers(status: &Value) -> Vec<String> {
    let init_containers = items(&status["initContainerStatuses"]);
    let containers = items(&status["containerStatuses"]);

    let mut lines = Vec::new();
    for container in init_containers.iter().chain(containers) {
        let waiting = &container["state"]["waiting"];
        if !waiting.is_null() {
            let name = text(&container["name"]);
            lines.push(format!("  container {name} is waiting: {}", reason_and_message(waiting)));
        }
    }

    for container in init_containers {
        if status["phase"] == "Pending" && !container["state"]["running"].is_null() {
            lines.push(format!("  init container {} is running", text(&container["name"])));
        }
    }
    lines
}

/// Formats a condition, an Event or a Status as `reason: message`. Either part may be missing.
pub(super) fn reason_and_message(value: &Value) -> String {
    let reason = text(&value["reason"]);
    let message = text(&value["message"]);
    let separator = if reason.is_empty() || message.is_empty() { "" } else { ": " };
    format!("{reason}{separator}{message}")
}

/// Describes a field that does not have the expected value.
pub(super) fn mismatch(path: &str, actual: &Value, expected: &Value) -> String {
    format!("{path} is {}, expected {}", format_value(actual), format_value(expected))
}

fn format_value(value: &Value) -> String {
    if value.is_null() { "unset".to_owned() } else { shorten(&value.to_string(), MAX_VALUE_CHARS) }
}

/// Cuts `text` after `max_chars` characters, and marks the cut with `...`.
pub(super) fn shorten(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
