//! Reserves the DNS names and IPs under which clients reach an API server or a Service. A kubelet serving CSR
//! for a reserved name needs manual approval, because the kubelet could impersonate that server.
//!
//! `--tls-san` is set per machine and only one machine runs the CSR approver, so every machine publishes its
//! names in a ConfigMap.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Client;
use kube::api::{Patch, PatchParams};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_ctrl::certificates::ServingApprover;
use kube_ctrl::runner::Informers;
use serde_json::{Map, Value, json};

use crate::config::MachineConfig;

/// The name of the ConfigMap in `kube-system`, which has one key per control plane node.
pub(crate) const CONFIG_MAP: &str = "api-server-names";

pub(super) fn approver(
    machine: &MachineConfig,
) -> impl FnOnce(&Arc<Informers>) -> ServingApprover + Send + use<> {
    let names = reserved_names(machine);
    move |informers| {
        ServingApprover::new(informers).reserving(names).reserving_from("kube-system", CONFIG_MAP)
    }
}

pub(crate) async fn publish(machine: &MachineConfig, assembly: &ComponentAssembler) {
    let node = machine.node_name();
    let names = reserved_names(machine).join("\n");
    assembly
        .reconcile("the API server's reserved names", move |admin| {
            sync_config_map(admin, node.clone(), names.clone())
        })
        .await;
}

/// Writes this node's ConfigMap key, and removes the keys of nodes that no longer exist.
async fn sync_config_map(admin: Client, local_node: String, names: String) -> Result<(), Failure> {
    let maps = objects::namespaced::<ConfigMap>(&admin, "kube-system");
    let stored = maps.get_opt(CONFIG_MAP).await?.map(|map| map.data["data"].clone()).unwrap_or_default();
    let mut changes =
        Map::from_iter((stored[&local_node] != names).then(|| (local_node.clone(), names.into())));
    for node in stored.as_object().into_iter().flat_map(Map::keys).filter(|node| **node != local_node) {
        if objects::all::<Node>(&admin).get_metadata_opt(node).await?.is_none() {
            changes.insert(node.clone(), Value::Null);
        }
    }
    if changes.is_empty() {
        return Ok(());
    }
    let object = json!({"metadata": {"name": CONFIG_MAP}, "data": changes});
    match stored.is_null() {
        true => objects::put(&maps, object).await,
        false => {
            Ok(maps.patch(CONFIG_MAP, &PatchParams::default(), &Patch::Merge(object)).await.map(drop)?)
        }
    }
}

fn reserved_names(machine: &MachineConfig) -> Vec<String> {
    let (names, ips) = machine.maintenance.sans();
    let ips = ips.into_iter().chain(machine.cluster.virtual_ip).map(IpNet::from);
    let balancers: Vec<IpNet> = match machine.cluster.load_balancer_range {
        Some((IpAddr::V4(first), IpAddr::V4(last))) => {
            Ipv4Subnets::new(first, last, 0).map(IpNet::V4).collect()
        }
        Some((IpAddr::V6(first), IpAddr::V6(last))) => {
            Ipv6Subnets::new(first, last, 0).map(IpNet::V6).collect()
        }
        _ => vec![machine.ranges.load_balancers],
    };
    let ranges = ips.chain(machine.service_cidrs()).chain(balancers).map(|range| range.to_string());
    names.into_iter().map(str::to_owned).chain(ranges).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubelet_serving_csr_approval_excludes_api_server_sans_and_service_cidrs() {
        let machine = MachineConfig::example(|machine| {
            machine.maintenance.tls_san = vec!["api.example.test".into(), "192.0.2.101".into()];
            machine.cluster.virtual_ip = Some([192, 0, 2, 100].into());
            machine.cluster.load_balancer_range = Some(([192, 0, 2, 200].into(), [192, 0, 2, 202].into()));
        });
        let expected = [
            "api.example.test",
            "192.0.2.101/32",
            "192.0.2.100/32",
            "10.96.0.0/12",
            "192.0.2.200/31",
            "192.0.2.202/32",
        ];
        assert_eq!(reserved_names(&machine), expected);
    }
}
