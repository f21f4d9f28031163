//! Reads the health that each machine of a `cluster` reports about itself.

use std::time::Duration;

use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use serde_json::{Value, json};

use crate::diagnosis::object::{condition, explanation, is_true, name, plain};
use crate::error::Result;
use crate::target::{ResourceRef, fetch, items, text};

const ANNOTATION: &str = "cluster.local/health";
/// The most machines that are asked directly. The control plane and the oldest nodes come first.
const MAX_ASKED: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(3);
const PRESSURES: [&str; 3] = ["DiskPressure", "MemoryPressure", "PIDPressure"];

/// Returns each node's build and current problems.
pub(super) async fn machines(client: &Client) -> Result<Value> {
    let mut nodes = Vec::new();
    let keep = |mut node: Value| {
        // The list of images is most of a Node.
        if let Some(images) = node.pointer_mut("/status/images") {
            images.take();
        }
        nodes.push(node);
    };
    ResourceRef::of::<Node>().each(client, keep).await?;
    nodes.sort_by_cached_key(|node| (!is_control_plane(node), plain(&node["metadata"]["creationTimestamp"])));
    let read = |(rank, node): (usize, Value)| async move {
        let is_asked = rank < MAX_ASKED && stored_report(&node).is_some();
        let live = if is_asked { live_report(client, name(&node)).await } else { None };
        describe(&node, live)
    };
    Ok(stream::iter(nodes).enumerate().map(read).buffered(MAX_ASKED).collect::<Vec<_>>().await.into())
}

/// Asks the machine itself, since its annotation goes stale when the store refuses writes.
async fn live_report(client: &Client, node: &str) -> Option<Value> {
    let mut request = ResourceRef::of::<Node>().named("", node).request("proxy", &[]).ok()?;
    let path = format!("{}/healthz/machine", request.uri().path());
    *request.uri_mut() = path.parse().ok()?;
    tokio::time::timeout(TIMEOUT, fetch(client, request)).await.ok()?.ok()
}

fn stored_report(node: &Value) -> Option<Value> {
    serde_json::from_str(node["metadata"]["annotations"][ANNOTATION].as_str()?).ok()
}

fn is_control_plane(node: &Value) -> bool {
    node["metadata"]["labels"].get("node-role.kubernetes.io/control-plane").is_some()
}

fn describe(node: &Value, live: Option<Value>) -> Value {
    let source = if live.is_some() { "live" } else { "stored" };
    let report = live.or_else(|| stored_report(node));
    let from_node = |type_: &str, reason: &str| {
        let condition = condition(node, type_);
        json!({"part": "node", "severity": "error", "reason": reason, "cause": explanation(condition), "remedy": "",
            "since": text(&condition["lastTransitionTime"])})
    };
    let mut problems = Vec::from_iter((!is_true(node, "Ready")).then(|| from_node("Ready", "NotReady")));
    match &report {
        Some(report) => problems.extend(items(&report["conditions"]).iter().map(|problem| {
            let fields = ["part", "severity", "reason", "cause", "remedy", "since"];
            Value::from_iter(fields.map(|field| (field, plain(&problem[field]))))
        })),
        None => {
            problems.extend(PRESSURES.into_iter().filter(|it| is_true(node, it)).map(|it| from_node(it, it)))
        }
    }
    json!({"name": name(node), "source": report.as_ref().map(|_| source),
        "build": report.as_ref().map_or("", |it| text(&it["build"])), "problems": problems,
        "kubelet": text(&node["status"]["nodeInfo"]["kubeletVersion"])})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_health_prefers_live_report_and_adds_node_conditions() {
        let report = |reason: &str| json!({"build": "1", "conditions": [{"reason": reason}]});
        let stored = report("BackupFailed").to_string();
        for (annotation, live, ready, source, expected) in [
            (Some(&*stored), Some(report("DiskFull")), "True", json!("live"), vec!["DiskFull"]),
            (Some(&*stored), None, "Unknown", json!("stored"), vec!["NotReady", "BackupFailed"]),
            (Some("{"), None, "True", Value::Null, vec!["DiskPressure"]),
            (None, None, "False", Value::Null, vec!["NotReady", "DiskPressure"]),
        ] {
            let conditions =
                json!([{"type": "Ready", "status": ready}, {"type": "DiskPressure", "status": "True"}]);
            let node = json!({"metadata": {"annotations": {ANNOTATION: annotation}}, "status": {"conditions": conditions}});
            let machine = describe(&node, live);
            let reasons = Vec::from_iter(items(&machine["problems"]).iter().map(|it| text(&it["reason"])));
            assert_eq!((&machine["source"], reasons), (&source, expected));
        }
    }
}
