//! What a wait that timed out says: what one would ask `kubectl describe` next.

use k8s_openapi::api::core::v1::{Event, Pod};
use kube::Api;
use kube::api::{ApiResource, DynamicObject, ListParams};
use serde_json::{Value, json};

use super::TestCluster;
use super::wait::is_ready;
use crate::Result;

/// Pods, and events of one object, that are shown at most.
const MOST: usize = 10;

/// The object, and the pods of its namespace that are neither ready nor done.
pub(super) async fn around(cluster: &TestCluster, object: &Value, namespace: &str) -> Result<String> {
    let mut events = list(Api::all_with(cluster.admin(), &ApiResource::erase::<Event>(&()))).await?;
    events.sort_by_key(|event| text(&event["metadata"]["resourceVersion"]).parse::<u64>().ok());
    let mut pods = list(cluster.objects(&ApiResource::erase::<Pod>(&()), namespace)).await?;
    pods.retain(|pod| {
        !is_ready(pod)
            && pod["status"]["phase"] != "Succeeded"
            && pod["metadata"]["uid"] != object["metadata"]["uid"]
    });
    let mut lines =
        if object.is_null() { vec!["it does not exist".to_owned()] } else { describe(object, &events) };
    lines.extend(pods.iter().take(MOST).flat_map(|pod| describe(pod, &events)));
    lines.extend(
        (pods.len() > MOST).then(|| format!("and {} more pods that are not ready", pods.len() - MOST)),
    );
    Ok(lines.iter().flat_map(|line| ["\n", line.trim_end()]).collect())
}

async fn list(api: Api<DynamicObject>) -> Result<Vec<Value>> {
    Ok(api.list(&ListParams::default()).await?.items.iter().map(|object| json!(object)).collect())
}

fn describe(object: &Value, events: &[Value]) -> Vec<String> {
    let (metadata, status) = (&object["metadata"], &object["status"]);
    let mut lines =
        vec![format!("{} {} {}", text(&object["kind"]), text(&metadata["name"]), text(&status["phase"]))];
    if !metadata["deletionTimestamp"].is_null() {
        lines.push(format!("  terminating, finalizers: {}", json!(items(&metadata["finalizers"]))));
    }
    lines.extend(
        items(&status["conditions"])
            .iter()
            .map(|one| format!("  condition {}={} {}", text(&one["type"]), text(&one["status"]), why(one))),
    );
    let containers =
        items(&status["initContainerStatuses"]).iter().chain(items(&status["containerStatuses"]));
    let waiting = containers.filter(|one| !one["state"]["waiting"].is_null());
    lines.extend(waiting.map(|one| {
        format!("  container {} is waiting: {}", text(&one["name"]), why(&one["state"]["waiting"]))
    }));
    let own = Vec::from_iter(events.iter().filter(|event| event["involvedObject"]["uid"] == metadata["uid"]));
    let last = own.iter().skip(own.len().saturating_sub(MOST));
    lines.extend(last.map(|event| format!("  event {} {}", text(&event["type"]), why(event))));
    lines
}

fn why(value: &Value) -> String {
    Vec::from_iter(
        [&value["reason"], &value["message"]].map(text).into_iter().filter(|text| !text.is_empty()),
    )
    .join(": ")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
