//! Publishes `--node-external-ip` on the Node. The kubelet keeps addresses of types that it does not report.

use std::time::Duration;

use http::StatusCode;
use k8s_openapi::api::core::v1::Node;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Api, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, objects};
use kube_ctrl_informer::outage::{self, Outage};
use kube_node::internal::network::mesh::EXTERNAL_IPS_ANNOTATION;
use serde_json::{Value, json};

use crate::resolve::specs::KubeletSpec;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

pub(super) fn publish(spec: &KubeletSpec, assembly: &ComponentAssembler) {
    let nodes = objects::all::<Node>(&assembly.admin());
    let ips = spec.roles.node_external_ip.iter().filter(|ip| !ip.is_empty()).cloned().collect();
    assembly.supervisor().spawn_until_shutdown("external IP", run(nodes, spec.node.name.clone(), ips));
}

async fn run(nodes: Api<DynamicObject>, name: String, ips: Vec<String>) {
    let mut outage = Outage::default();

    loop {
        let synced = sync(&nodes, &name, &ips).await;
        match &synced {
            // Without configured addresses, the sync only looks for leftovers of an earlier start.
            Err(error) if is_transient(error) || ips.is_empty() => {}
            _ => outage::record(&mut outage, "publish the node's external IP", &synced),
        }

        match synced {
            Ok(()) if ips.is_empty() => return std::future::pending().await,
            Ok(()) => tokio::time::sleep(RESYNC_INTERVAL).await,
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Returns whether the kubelet has not registered the Node yet, or has just changed it.
fn is_transient(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    status.code == StatusCode::NOT_FOUND || status.code == StatusCode::CONFLICT
}

async fn sync(nodes: &Api<DynamicObject>, name: &str, ips: &[String]) -> kube::Result<()> {
    let node = nodes.get(name).await?;
    if let Some(patch) = status_patch(&node, ips) {
        nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).await?;
    }
    Ok(())
}

/// Returns the merge patch that gives the Node these external IPs, or `None` if it has them.
fn status_patch(node: &DynamicObject, ips: &[String]) -> Option<Value> {
    let published = node.annotations().get(EXTERNAL_IPS_ANNOTATION);
    let annotation = if ips.is_empty() { None } else { Some(ips.join(",")) };
    let desired: Vec<Value> = ips.iter().map(|ip| node_address(ip)).collect();

    let mut addresses = node.data["status"]["addresses"].as_array().cloned().unwrap_or_default();
    if published == annotation.as_ref() && desired.iter().all(|address| addresses.contains(address)) {
        return None;
    }

    // Replace only the addresses that the annotation lists, so that those of a cloud provider stay.
    let previous: Vec<Value> = published.map_or_default(|ips| ips.split(',').map(node_address).collect());
    addresses.retain(|address| !previous.contains(address) && !desired.contains(address));
    addresses.extend(desired);

    // A merge patch replaces the whole list, so it must fail if the kubelet has changed the Node meanwhile.
    let annotations = json!({EXTERNAL_IPS_ANNOTATION: annotation});
    let metadata = json!({"resourceVersion": node.resource_version(), "annotations": annotations});
    Some(json!({"metadata": metadata, "status": {"addresses": addresses}}))
}

fn node_address(ip: &str) -> Value {
    json!({"type": "ExternalIP", "address": ip})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_ip_replaces_only_its_own_addresses() {
        let [foreign, old, new] =
            [1, 2, 3].map(|host| json!({"type": "ExternalIP", "address": format!("192.0.2.{host}")}));
        let node = json!({"metadata": {"annotations": {EXTERNAL_IPS_ANNOTATION: "192.0.2.2"}},
            "status": {"addresses": [foreign, old]}});
        let node = serde_json::from_value(node).unwrap();
        let addresses = |ips: &[String]| Some(status_patch(&node, ips)?["status"]["addresses"].take());

        assert_eq!(addresses(&["192.0.2.2".into()]), None);
        assert_eq!(addresses(&["192.0.2.3".into()]), Some(json!([foreign, new])));
        assert_eq!(addresses(&[]), Some(json!([foreign])));
    }
}
