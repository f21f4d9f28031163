//! Cleans up after disabled components. Removes only rules and objects that this binary created.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Service, ServiceStatus};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{DynamicObject, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::ingress::remove_classes;
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_cluster_programs::json_file;
use kube_ctrl::cloud::ON_NODES_CONDITION;
use kube_ctrl::localpath::PROVISIONER;
use kube_netproxy::policy::PolicyDataplane;
use kube_netproxy::{Dataplane, Nftables};
use serde_json::json;

use crate::config::BuiltinComponent;
use crate::resolve::specs::{DisabledSpec, LoadBalancerSpec};

/// The EndpointSlice of the built-in cluster DNS.
const DNS_SLICE: &str = "kube-dns-node";
const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// A marker file that records that the Service rules were removed. The cleanup also removes the NetworkPolicy
/// rules, so it must not run at every start.
const KUBE_PROXY_DISABLED_MARKER: &str = "kube-proxy.disabled";

/// Removes the nftables rules of disabled components from this host.
pub(super) async fn clean_up_host(spec: &DisabledSpec) -> Result<(), Failure> {
    let marker = spec.data_dir.join(KUBE_PROXY_DISABLED_MARKER);
    if !spec.components.contains(&BuiltinComponent::KubeProxy) {
        json_file::remove(&marker)?;
    } else if !marker.exists() {
        let nftables = Nftables::new(kube_netproxy::Config::default())?;
        nftables.cleanup().await?;
        std::fs::write(marker, "")?;
    }

    // An empty set of policies replaces the rules of the earlier ones.
    if spec.components.contains(&BuiltinComponent::NetworkPolicy) {
        let nftables = Nftables::new(kube_netproxy::Config::default())?;
        nftables.apply_policies(&Default::default()).await?;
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

    // Another DNS server's Service may have the same name. The built-in one has this slice, and no selector.
    if slices.get_opt(DNS_SLICE).await?.is_some() {
        objects::delete_if(&services, "kube-dns", |service| service.data["spec"]["selector"].is_null())
            .await?;
    }

    // The slice goes last, because a retry needs it to recognize the Service.
    objects::delete_if(&slices, DNS_SLICE, |_| true).await
}

async fn remove_storage_classes(admin: &Client) -> Result<(), Failure> {
    let classes = objects::all::<StorageClass>(admin);
    for name in ["local-path", "local-sized"] {
        objects::delete_if(&classes, name, |class| class.data["provisioner"] == PROVISIONER).await?;
    }
    Ok(())
}

/// Releases the load balancer IPs, and removes the Service finalizers that no controller would handle any more.
async fn release_load_balancers(spec: &LoadBalancerSpec, admin: &Client) -> Result<(), Failure> {
    for service in objects::all::<Service>(admin).list(&ListParams::default()).await? {
        // Other load balancer controllers use the same finalizer, so it does not tell whose Service this is.
        let is_managed = has_managed_ip(&service, spec) || is_on_nodes(&service);
        let has_finalizer = service.finalizers().iter().any(|finalizer| finalizer == FINALIZER);

        if is_managed && has_finalizer {
            release_load_balancer(&service, admin).await?;
        }
    }
    Ok(())
}

async fn release_load_balancer(service: &DynamicObject, admin: &Client) -> Result<(), Failure> {
    let api = objects::namespaced::<Service>(admin, &service.namespace().unwrap_or_default());
    let name = service.name_any();
    let params = PatchParams::default();

    let mut status = json!({"loadBalancer": {"ingress": null}});
    if is_on_nodes(service) {
        status["conditions"] = json!([{"type": ON_NODES_CONDITION, "$patch": "delete"}]);
    }
    api.patch_status(&name, &params, &Patch::Strategic(json!({"status": status}))).await?;

    let finalizers = json!({"metadata": {"$deleteFromPrimitiveList/finalizers": [FINALIZER]}});
    api.patch(&name, &params, &Patch::Strategic(finalizers)).await?;
    Ok(())
}

/// Returns a Service's status, which is empty if it has none.
fn status_of(service: &DynamicObject) -> ServiceStatus {
    kube_ctrl_json::from_value(&service.data["status"]).unwrap_or_default()
}

fn first_load_balancer_ip(status: &ServiceStatus) -> Option<IpAddr> {
    let ingress = status.load_balancer.as_ref()?.ingress.as_ref()?.first()?;
    ingress.ip.as_ref()?.parse().ok()
}

/// Whether the Service's first load balancer IP comes from the built-in controller's addresses.
fn has_managed_ip(service: &DynamicObject, spec: &LoadBalancerSpec) -> bool {
    first_load_balancer_ip(&status_of(service))
        .is_some_and(|ip| spec.cidr.contains(&ip) || spec.is_in_range(ip))
}

/// Whether the Service is served at the nodes' own addresses, by `--load-balancer-on-nodes`.
fn is_on_nodes(service: &DynamicObject) -> bool {
    let conditions = status_of(service).conditions.unwrap_or_default();
    conditions.iter().any(|condition| condition.type_ == ON_NODES_CONDITION)
}
