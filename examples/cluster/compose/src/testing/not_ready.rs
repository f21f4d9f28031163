//! Removes the `not-ready` taint that admission gives to new nodes.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube_api_values::json::items;
use serde_json::json;

use super::TestNode;
use crate::{Cluster, Result};

const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// Untaints the running nodes, except those that the test has tainted. Waiting for the node lifecycle controller
/// would hang if that is disabled or cannot start. The caller sets the timeout.
pub(super) async fn remove_taints(cluster: &Cluster, nodes: &[TestNode]) -> Result<()> {
    let mut names: BTreeSet<_> = cluster.running_nodes.lock().keys().cloned().collect();
    for node in nodes.iter().filter(|node| node.config.has_taint(NOT_READY)) {
        names.remove(node.name());
    }

    let api = Api::all_with(cluster.admin(), &ApiResource::erase::<Node>(&()));
    for name in &names {
        remove_taint(&api, name).await?;
    }
    Ok(())
}

async fn remove_taint(api: &Api<DynamicObject>, name: &str) -> Result<()> {
    while let Some(node) = api.get_opt(name).await? {
        let taints = items(&node.data["spec"]["taints"]);
        let kept: Vec<_> = taints.iter().filter(|taint| taint["key"] != NOT_READY).collect();
        if kept.len() == taints.len() {
            break;
        }

        // A merge patch replaces the whole list, so the `resourceVersion` protects a concurrent change of it.
        let metadata = json!({"resourceVersion": node.metadata.resource_version});
        let kept = if kept.is_empty() { None } else { Some(kept) };
        let patch = json!({"metadata": metadata, "spec": {"taints": kept}});
        match api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => break,
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
