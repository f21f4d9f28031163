//! Reports the CPU and memory use of nodes and pods, from the resource metrics API.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Client;
use kube::api::ObjectMeta;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::diagnosis::object::{SpecAndStatus, quantity};
use crate::error::Result;
use crate::summary::parse_amount;
use crate::target::ResourceRef;

type ResourceList = BTreeMap<String, Quantity>;

/// A NodeMetrics, which has `usage`, or a PodMetrics, which has `containers`.
#[derive(Deserialize)]
struct Metrics {
    metadata: ObjectMeta,
    timestamp: Option<String>,
    usage: Option<ResourceList>,
    containers: Option<Vec<ContainerMetrics>>,
}

#[derive(Deserialize)]
struct ContainerMetrics {
    usage: Option<ResourceList>,
}

#[derive(Serialize)]
pub(super) struct Sample {
    at: Option<String>,
    used: Resources,
    /// Only a node has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    allocatable: Option<Resources>,
}

/// CPU in cores and memory in bytes.
#[derive(Serialize)]
struct Resources {
    cpu: f64,
    memory: f64,
}

impl Resources {
    fn of(list: Option<&ResourceList>) -> Self {
        Self {
            cpu: quantity(list, "cpu").and_then(parse_amount).unwrap_or(0.0),
            memory: quantity(list, "memory").and_then(parse_amount).unwrap_or(0.0),
        }
    }
}

impl From<Metrics> for Sample {
    fn from(metrics: Metrics) -> Self {
        let mut used = Resources::of(metrics.usage.as_ref());
        for container in metrics.containers.unwrap_or_default() {
            let of_container = Resources::of(container.usage.as_ref());
            used.cpu += of_container.cpu;
            used.memory += of_container.memory;
        }
        Self { at: metrics.timestamp, used, allocatable: None }
    }
}

/// Returns a sample for each of the pods or nodes that `target` selects, keyed by `NAMESPACE/NAME`.
pub(super) async fn samples(client: &Client, target: ResourceRef) -> Result<BTreeMap<String, Sample>> {
    let metrics_target =
        ResourceRef { group: "metrics.k8s.io".into(), version: "v1beta1".into(), ..target.clone() };
    let mut samples: BTreeMap<String, Sample> = BTreeMap::new();
    visit_selected(client, &metrics_target, |metrics: Metrics| {
        samples.insert(key(&metrics.metadata), Sample::from(metrics));
    })
    .await?;

    if target.resource == "nodes" {
        visit_selected(client, &target, |node: Node| {
            if let Some(sample) = samples.get_mut(&key(&node.metadata)) {
                sample.allocatable = Some(Resources::of(node.status().allocatable.as_ref()));
            }
        })
        .await?;
    }
    Ok(samples)
}

/// Calls `visit` for the object that `target` names, or else for each one that it lists.
async fn visit_selected<T: DeserializeOwned>(
    client: &Client,
    target: &ResourceRef,
    mut visit: impl FnMut(T),
) -> Result<()> {
    if target.name.is_empty() {
        return target.each(client, visit).await;
    }

    let object = target.get(client).await?;
    visit(object);
    Ok(())
}

fn key(metadata: &ObjectMeta) -> String {
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    let name = metadata.name.as_deref().unwrap_or_default();
    format!("{namespace}/{name}")
}
