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
    let mut pods = list(cluster.dynamic_api(&ApiResource::erase::<Pod>(&()), namespace)).await;
    // List items lack their kind.
    pods.iter_mut().for_each(|pod| (pod["apiVersion"], pod["kind"]) = ("v1".into(), "Pod".into()));
    pods.retain(|pod| {
        !is_ready(pod)
            && pod["status"]["phase"] != "Succeeded"
            && pod["metadata"]["uid"] != object["metadata"]["uid"]
    });
    let mut lines = match object {
        Value::Null => {
            vec![cluster.not_served(resource).await.unwrap_or_else(|| "it does not exist".to_owned())]
        }
        _ => describe(object, &events),
    };
    lines.extend(pods.iter().take(MAX_ITEMS).flat_map(|pod| describe(pod, &events)));
    lines.extend(
        (pods.len() > MAX_ITEMS)
            .then(|| format!("and {} more pods that are not ready", pods.len() - MAX_ITEMS)),
    );
    lines.extend(cluster.network.refusals.describe());
    lines.extend(describe_controllers(cluster));
    lines.extend(describe_setup(cluster));
    lines.iter().flat_map(|line| ["\n", line.trim_end()]).collect()
}

fn describe_controllers(cluster: &TestCluster) -> Vec<String> {
    let failures = cluster.controller_failures.describe();
    let mut lines =
        Vec::from_iter(failures.iter().map(|line| format!("  {}", shorten(line, MAX_FAILURE_CHARS))));
    if !lines.is_empty() {
        lines.insert(0, "failing controllers, the latest error last:".to_owned());
    }
    lines
}

/// Describes the likely mistakes in the test itself, and how to repeat the run.
fn describe_setup(cluster: &TestCluster) -> Vec<String> {
    let mut scripts = BTreeMap::<String, bool>::new();
    for (selector, has_applied) in cluster.nodes().iter().flat_map(|node| node.runtime().applied_scripts()) {
        *scripts.entry(selector.to_string()).or_default() |= has_applied;
    }
    scripts.retain(|_, has_applied| !*has_applied);
    let mut lines =
        Vec::from_iter(scripts.keys().map(|selector| format!("the script for {selector} never matched")));
    let pending = cluster.pending_faults();
    lines.extend((pending > 0).then(|| format!("faults that no request has triggered: {pending}")));
    let has_stopped = cluster.assembly().supervisor().shutdown().is_cancelled();
    lines.extend(has_stopped.then(|| "the cluster has stopped".to_owned()));
    lines.push(format!("seed: {SEED_VARIABLE}={}", cluster.seed()));
    lines
}

/// Lists objects, or nothing if their kind is not served.
async fn list(api: Api<DynamicObject>) -> Vec<Value> {
    api.list(&ListParams::default()).await.into_iter().flatten().map(|object| json!(object)).collect()
}

fn describe(object: &Value, events: &[Value]) -> Vec<String> {
    let metadata = &object["metadata"];
    let status = &object["status"];
    let mut lines =
        vec![format!("{} {} {}", text(&object["kind"]), text(&metadata["name"]), text(&status["phase"]))];
    if !metadata["deletionTimestamp"].is_null() {
        lines.push(format!("  terminating, finalizers: {}", json!(items(&metadata["finalizers"]))));
    }
    lines.extend(items(&status["conditions"]).iter().map(|item| {
        format!("  condition {}={} {}", text(&item["type"]), text(&item["status"]), reason_and_message(item))
    }));
    let containers =
        items(&status["initContainerStatuses"]).iter().chain(items(&status["containerStatuses"]));
    let waiting = containers.filter(|item| !item["state"]["waiting"].is_null());
    lines.extend(waiting.map(|item| {
        format!(
            "  container {} is waiting: {}",
            text(&item["name"]),
            reason_and_message(&item["state"]["waiting"])
        )
    }));
    let is_blocking = |item: &&Value| !item["state"]["running"].is_null() && status["phase"] == "Pending";
    let running = items(&status["initContainerStatuses"]).iter().filter(is_blocking);
    lines.extend(running.map(|item| format!("  init container {} is running", text(&item["name"]))));
    let object_events =
        Vec::from_iter(events.iter().filter(|event| event["involvedObject"]["uid"] == metadata["uid"]));
    let last = object_events.iter().skip(object_events.len().saturating_sub(MAX_ITEMS));
    lines.extend(last.map(|event| format!("  event {} {}", text(&event["type"]), reason_and_message(event))));
    lines
}

pub(super) fn reason_and_message(value: &Value) -> String {
    Vec::from_iter(
        [&value["reason"], &value["message"]].map(text).into_iter().filter(|text| !text.is_empty()),
    )
    .join(": ")
}

/// Describes a field that does not have the expected value.
pub(super) fn mismatch(path: &str, actual: &Value, expected: &Value) -> String {
    let [actual, expected] = [actual, expected].map(|value| {
        let text = if value.is_null() { "unset".to_owned() } else { value.to_string() };
        shorten(&text, MAX_VALUE_CHARS)
    });
    format!("{path} is {actual}, expected {expected}")
}

pub(super) fn shorten(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
