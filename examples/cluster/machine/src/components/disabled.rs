//! Cleans up after disabled components. Removes only rules and objects that this binary created.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::ingress::remove_classes;
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_cluster_programs::json_file;
use kube_ctrl::cloud::ON_NODES_CONDITION;
use kube_netproxy::policy::PolicyDataplane;
use kube_netproxy::{Dataplane, Nftables};
use serde_json::json;

use crate::config::BuiltinComponent;
use crate::resolve::specs::{DisabledSpec, LoadBalancerSpec};

const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// A marker file that records that the Service rules were removed. The cleanup also removes the NetworkPolicy
/// rules, so it must not run at every start.
const KUBE_PROXY_DISABLED_MARKER: &str = "kube-proxy.disabled";

/// Removes the nftables rules of disabled components from this host.
pub(super) async fn clean_up_host(spec: &DisabledSpec) -> Result<(), Failure> {
    let marker = spec.data_dir.join(KUBE_PROXY_DISABLED_MARKER);
    let rules = || Nftables::new(kube_netproxy::Config::default());
    if !spec.components.contains(&BuiltinComponent::KubeProxy) {
        json_file::remove(&marker)?;
    } else if !marker.exists() {
        rules()?.cleanup().await?;
        std::fs::write(marker, "")?;
    }

    if spec.components.contains(&BuiltinComponent::NetworkPolicy) {
        rules()?.apply_policies(&Default::default()).await?;
    }
    Ok(())
}

/// Deletes the API objects of disabled components, in the background.
pub(crate) async fn clean_up_cluster(spec: &DisabledSpec, assembly: &ComponentAssembler) {
    for &part in &spec.components {
        let load_balancers = spec.load_balancers;
        assembly
            .reconcile_once("the objects of a disabled part", move |admin| {
                remove_objects(part, load_balancers, admin)
            })
            .await;
    }
}

async fn remove_objects(
    part: BuiltinComponent,
    load_balancers: LoadBalancerSpec,
    admin: Client,
) -> Result<(), Failure> {
    match part {
        BuiltinComponent::Dns => remove_dns_objects(&admin).await,
        BuiltinComponent::Ingress => remove_classes(admin, Vec::new()).await,
        BuiltinComponent::LocalStorage => remove_storage_classes(&admin).await,
        BuiltinComponent::LoadBalancer => release_load_balancers(&load_balancers, &admin).await,
        _ => Ok(()),
    }
}

async fn remove_dns_objects(admin: &Client) -> Result<(), Failure> {
    let services = objects::namespaced::<Service>(admin, "kube-system");
    let slices = objects::namespaced::<EndpointSlice>(admin, "kube-system");
    if slices.get_opt("kube-dns-node").await?.is_some() {
        objects::delete_if(&services, "kube-dns", |service| service.data["spec"]["selector"].is_null())
            .await?;
    }
    objects::delete_if(&slices, "kube-dns-node", |_| true).await
}

async fn remove_storage_classes(admin: &Client) -> Result<(), Failure> {
    for name in ["local-path", "local-sized"] {
        let is_managed =
            |class: &kube::api::DynamicObject| class.data["provisioner"] == kube_ctrl::localpath::PROVISIONER;
        objects::delete_if(&objects::all::<StorageClass>(admin), name, is_managed).await?;
    }
    Ok(())
}

/// Releases the load balancer IPs, and removes the Service finalizers that no controller would handle any more.
async fn release_load_balancers(spec: &LoadBalancerSpec, admin: &Client) -> Result<(), Failure> {
    let is_in_range = |ip| spec.cidr.contains(&ip) || spec.is_in_range(ip);
    for service in objects::all::<Service>(admin).list(&ListParams::default()).await? {
        let address = service.data["status"]["loadBalancer"]["ingress"][0]["ip"].as_str();
        let has_managed_ip =
            address.and_then(|ip| ip.parse::<std::net::IpAddr>().ok()).is_some_and(is_in_range);

        let mut conditions = service.data["status"]["conditions"].as_array().into_iter().flatten();
        let is_on_nodes = conditions.any(|condition| condition["type"] == ON_NODES_CONDITION);

        if (has_managed_ip || is_on_nodes)
            && service.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
        {
            let api = objects::namespaced::<Service>(admin, &service.namespace().unwrap_or_default());
            let name = service.name_any();
            let params = PatchParams::default();
            let mut status = json!({"loadBalancer": {"ingress": null}});
            if is_on_nodes {
                status["conditions"] = json!([{"type": ON_NODES_CONDITION, "$patch": "delete"}]);
            }
            api.patch_status(&name, &params, &Patch::Strategic(json!({"status": status}))).await?;

            let finalizers = json!({"metadata": {"$deleteFromPrimitiveList/finalizers": [FINALIZER]}});
            api.patch(&name, &params, &Patch::Strategic(finalizers)).await?;
        }
    }
    Ok(())
}
