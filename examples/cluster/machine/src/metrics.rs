//! The API `metrics.k8s.io`. Every API server answers it itself, so it has no port of its own and no machine that it depends on.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Assembly, Failure, objects, rbac};
use kube_cluster_programs::progress::Progress;

use crate::{MachineConfig, Part};

/// The Service in `kube-system` by which earlier versions led API servers to one machine's process.
const NAME: &str = "metrics-server";

/// Does the part that the API server does not: in this process the builder has started it, and a static pod has a flag.
pub(crate) async fn start(machine: &MachineConfig, assembly: &Assembly, progress: &mut Progress) {
    let remove = |admin| async move { withdraw(&admin).await.and(rbac::revoke_old_metrics(&admin).await) };
    assembly.reconcile_once("former objects of the metrics API", remove).await;
    if !machine.cluster.has(Part::MetricsServer) {
        return;
    }
    if machine.control_plane.static_pods && machine.has_rbac() {
        assembly
            .reconcile(
                "the roles of the metrics API",
                |admin| async move { rbac::grant_metrics(&admin).await },
            )
            .await;
    }
    progress.ready("metrics", "for kubectl top and autoscalers");
}

/// Removes that Service with its APIService, unless they are those of an installed metrics-server.
pub(super) async fn withdraw(admin: &Client) -> Result<(), Failure> {
    let (services, slices) = (
        objects::namespaced::<Service>(admin, "kube-system"),
        objects::namespaced::<EndpointSlice>(admin, "kube-system"),
    );
    let is_ours = |slice: &DynamicObject| {
        slice.labels().get("endpointslice.kubernetes.io/managed-by").is_some_and(|by| by == "cluster")
    };
    if slices.get_opt(NAME).await?.as_ref().is_some_and(is_ours) {
        let is_unlabelled = |object: &DynamicObject| object.labels().is_empty();
        objects::delete_if(&objects::all::<APIService>(admin), "v1beta1.metrics.k8s.io", is_unlabelled)
            .await?;
        objects::delete_if(&services, NAME, is_unlabelled).await?;
        objects::delete_if(&slices, NAME, is_ours).await?;
    }
    Ok(())
}
