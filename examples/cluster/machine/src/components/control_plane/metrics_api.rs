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
    assembly.reconcile_once("former objects of the metrics API", remove_legacy_objects).await;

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

/// Removes the Service and the roles of earlier releases. Tries both, and returns the first error.
async fn remove_legacy_objects(admin: Client) -> Result<(), Failure> {
    let service_removal = remove_legacy_service(&admin).await;
    let role_removal = rbac::revoke_old_metrics(&admin).await;
    service_removal.and(role_removal)
}

/// Removes the legacy metrics Service and its APIService, unless they belong to an installed metrics-server.
async fn remove_legacy_service(admin: &Client) -> Result<(), Failure> {
    let slices = objects::namespaced::<EndpointSlice>(admin, "kube-system");
    let slice = slices.get_opt(LEGACY_SERVICE).await?;
    if !slice.as_ref().is_some_and(is_managed_by_cluster) {
        return Ok(());
    }

    let api_services = objects::all::<APIService>(admin);
    objects::delete_if(&api_services, "v1beta1.metrics.k8s.io", has_no_labels).await?;

    let services = objects::namespaced::<Service>(admin, "kube-system");
    objects::delete_if(&services, LEGACY_SERVICE, has_no_labels).await?;

    // The slice goes last, because a retry needs it to recognize the other objects.
    objects::delete_if(&slices, LEGACY_SERVICE, is_managed_by_cluster).await
}

fn is_managed_by_cluster(slice: &DynamicObject) -> bool {
    slice.labels().get("endpointslice.kubernetes.io/managed-by").is_some_and(|manager| manager == "cluster")
}

fn has_no_labels(object: &DynamicObject) -> bool {
    object.labels().is_empty()
}
