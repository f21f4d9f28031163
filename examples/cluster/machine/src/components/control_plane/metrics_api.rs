//! The `metrics.k8s.io` API. Every API server serves it directly, so it needs no separate port and depends on
//! no single machine.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, Failure, objects, rbac};
use kube_cluster_programs::progress::Progress;

use crate::resolve::specs::ControlPlaneSpec;

/// The Service in `kube-system` through which earlier releases routed metrics requests to one machine's process.
const LEGACY_SERVICE: &str = "metrics-server";

/// Reconciles the metrics API's objects and roles. The API itself is enabled elsewhere: by the builder
/// in-process, or by a flag in a static pod.
pub(crate) async fn start(spec: &ControlPlaneSpec, assembly: &ComponentAssembler, progress: &mut Progress) {
    let remove = |admin| async move {
        remove_legacy_objects(&admin).await.and(rbac::revoke_old_metrics(&admin).await)
    };
    assembly.reconcile_once("former objects of the metrics API", remove).await;

    if !spec.arguments.has_metrics_api {
        return;
    }

    if spec.static_pods && spec.has_rbac {
        assembly
            .reconcile(
                "the roles of the metrics API",
                |admin| async move { rbac::grant_metrics(&admin).await },
            )
            .await;
    }

    progress.ready("metrics", "for kubectl top and autoscalers");
}

/// Removes the legacy metrics Service and its APIService, unless they belong to an installed metrics-server.
async fn remove_legacy_objects(admin: &Client) -> Result<(), Failure> {
    let services = objects::namespaced::<Service>(admin, "kube-system");
    let slices = objects::namespaced::<EndpointSlice>(admin, "kube-system");
    let is_managed = |slice: &DynamicObject| {
        slice.labels().get("endpointslice.kubernetes.io/managed-by").is_some_and(|by| by == "cluster")
    };

    if slices.get_opt(LEGACY_SERVICE).await?.as_ref().is_some_and(is_managed) {
        let is_unlabelled = |object: &DynamicObject| object.labels().is_empty();
        objects::delete_if(&objects::all::<APIService>(admin), "v1beta1.metrics.k8s.io", is_unlabelled)
            .await?;
        objects::delete_if(&services, LEGACY_SERVICE, is_unlabelled).await?;
        objects::delete_if(&slices, LEGACY_SERVICE, is_managed).await?;
    }
    Ok(())
}
