//! Reports how much of each node's allocatable CPU and memory is in use.

use std::collections::BTreeMap;

use kube::Client;
use kube_api_values::quantity::Quantity;
use serde_json::{Value, json};

use crate::error::Result;
use crate::target::{ResourceRef, text};

/// Returns the CPU and memory utilization of each node, in percent.
pub(super) async fn node_utilization(client: &Client) -> Result<Value> {
    let (mut used, mut shares) = (BTreeMap::new(), serde_json::Map::new());
    let name = |object: &Value| text(&object["metadata"]["name"]).to_owned();
    let metrics = ResourceRef::new("metrics.k8s.io", "v1beta1", "nodes");
    metrics.each(client, |mut node: Value| drop(used.insert(name(&node), node["usage"].take()))).await?;
    let divide = |node: Value| {
        let Some(used) = used.get(&name(&node)) else { return };
        let share = |resource| percent(&used[resource], &node["status"]["allocatable"][resource]);
        shares.insert(name(&node), json!({"cpu": share("cpu"), "memory": share("memory")}));
    };
    ResourceRef::new("", "v1", "nodes").each(client, divide).await?;
    Ok(shares.into())
}

fn percent(used: &Value, allocatable: &Value) -> Option<i64> {
    let [used, allocatable] = [used, allocatable].map(|it| text(it).parse().ok().map(Quantity::nanos));
    used?.saturating_mul(100).checked_div(allocatable?)?.try_into().ok()
}
