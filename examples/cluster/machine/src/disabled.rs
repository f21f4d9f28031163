//! What a part that is now disabled has left. Only what this program made is removed.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::ingress::remove_classes;
use kube_cluster_compose::{Assembly, Failure, objects};
use kube_cluster_programs::json_file;
use kube_netproxy::{Dataplane, Nftables};
use serde_json::json;

use crate::{MachineConfig, Part};

const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// Says that the rules for Services are gone. Removing them takes those of network policies along, so it is not done at every start.
const NO_PROXY: &str = "kube-proxy.disabled";

/// Removes rules from this machine.
pub(super) async fn from_host(machine: &MachineConfig) -> Result<(), Failure> {
    let (mark, rules) = (machine.data_dir.join(NO_PROXY), || Nftables::new(kube_netproxy::Config::default()));
    if machine.cluster.has(Part::KubeProxy) {
        json_file::remove(&mark)?;
    } else if !mark.exists() {
        rules()?.cleanup().await?;
        std::fs::write(mark, "")?;
    }
    if !machine.cluster.has(Part::NetworkPolicy) {
        rules()?.apply_policies(&Default::default()).await?;
    }
    Ok(())
}

/// Removes objects, in the background.
pub(super) async fn from_cluster(machine: &MachineConfig, assembly: &Assembly) {
    for &part in &machine.cluster.disable {
        let machine = machine.clone();
        assembly
            .reconcile_once("the objects of a disabled part", move |admin| {
                remove(part, machine.clone(), admin)
            })
            .await;
    }
}

async fn remove(part: Part, machine: MachineConfig, admin: Client) -> Result<(), Failure> {
    match part {
        Part::Dns => dns(&admin).await,
        Part::Ingress => remove_classes(admin, Vec::new()).await,
        Part::LocalStorage => storage_classes(&admin).await,
        Part::LoadBalancer => balancers(&machine, &admin).await,
        _ => Ok(()),
    }
}

async fn dns(admin: &Client) -> Result<(), Failure> {
    let services = objects::namespaced::<Service>(admin, "kube-system");
    let slices = objects::namespaced::<EndpointSlice>(admin, "kube-system");
    if slices.get_opt("kube-dns-node").await?.is_some() {
        objects::delete_if(&services, "kube-dns", |service| service.data["spec"]["selector"].is_null())
            .await?;
    }
    objects::delete_if(&slices, "kube-dns-node", |_| true).await
}

async fn storage_classes(admin: &Client) -> Result<(), Failure> {
    for name in ["local-path", "local-sized"] {
        let is_ours =
            |class: &kube::api::DynamicObject| class.data["provisioner"] == kube_ctrl::localpath::PROVISIONER;
        objects::delete_if(&objects::all::<StorageClass>(admin), name, is_ours).await?;
    }
    Ok(())
}

/// Takes back the addresses, and the finalizers that nobody would remove any more.
async fn balancers(machine: &MachineConfig, admin: &Client) -> Result<(), Failure> {
    let is_ours =
        |ip| machine.ranges.load_balancers.contains(&ip) || machine.cluster.is_in_load_balancer_range(ip);
    for service in objects::all::<Service>(admin).list(&ListParams::default()).await? {
        let address = service.data["status"]["loadBalancer"]["ingress"][0]["ip"].as_str();
        let has_ours = address.and_then(|ip| ip.parse::<std::net::IpAddr>().ok()).is_some_and(is_ours);
        if has_ours && service.finalizers().iter().any(|finalizer| finalizer == FINALIZER) {
            let api = objects::namespaced::<Service>(admin, &service.namespace().unwrap_or_default());
            let (name, params) = (service.name_any(), PatchParams::default());
            api.patch_status(
                &name,
                &params,
                &Patch::Merge(json!({"status": {"loadBalancer": {"ingress": null}}})),
            )
            .await?;
            let finalizers = json!({"metadata": {"$deleteFromPrimitiveList/finalizers": [FINALIZER]}});
            api.patch(&name, &params, &Patch::Strategic(finalizers)).await?;
        }
    }
    Ok(())
}
