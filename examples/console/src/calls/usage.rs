//! Reports the CPU and memory use of nodes and pods, from the resource metrics API.

use std::collections::BTreeMap;

use kube::Client;
use kube_api_values::quantity::parse_nanos;
use serde::Serialize;
use serde_json::{Value, json};

use crate::diagnosis::object::{name, namespace};
use crate::error::Result;
use crate::target::{ResourceRef, items, text};

/// CPU in cores and memory in bytes.
#[derive(Default, Serialize)]
struct Resources {
    cpu: f64,
    memory: f64,
}

impl Resources {
    fn sum<'a>(lists: impl IntoIterator<Item = &'a Value>) -> Self {
        let amount = |quantity: &Value| parse_nanos(text(quantity)).unwrap_or(0) as f64 / 1e9;
        lists.into_iter().fold(Self::default(), |sum, it| Self {
            cpu: sum.cpu + amount(&it["cpu"]),
            memory: sum.memory + amount(&it["memory"]),
        })
    }
}

/// Returns a sample for each of the pods or nodes that `target` selects, keyed by `NAMESPACE/NAME`.
pub(super) async fn samples(client: &Client, target: ResourceRef) -> Result<Value> {
    let metrics = ResourceRef { group: "metrics.k8s.io".into(), version: "v1beta1".into(), ..target.clone() };
    let mut samples = BTreeMap::new();
    visit(client, &metrics, |it| {
        let used = Resources::sum(items(&it["containers"]).iter().chain([&it]).map(|it| &it["usage"]));
        samples.insert(key(&it), json!({"at": it["timestamp"], "used": used}));
    })
    .await?;
    if target.resource == "nodes" {
        visit(client, &target, |node| {
            if let Some(sample) = samples.get_mut(&key(&node)) {
                sample["allocatable"] = json!(Resources::sum([&node["status"]["allocatable"]]));
            }
        })
        .await?;
    }
    Ok(json!(samples))
}

async fn visit(client: &Client, target: &ResourceRef, mut visit: impl FnMut(Value)) -> Result<()> {
    if target.name.is_empty() {
        return target.each(client, visit).await;
    }
    visit(target.get(client).await?);
    Ok(())
}

fn key(object: &Value) -> String {
    format!("{}/{}", namespace(object), name(object))
}
