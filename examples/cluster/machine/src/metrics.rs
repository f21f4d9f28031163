//! The API `metrics.k8s.io`. Every API server answers it itself, so it has no port of its own and no machine that it depends on.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_api::auth::AuthorizationMode;
use kube_cluster_compose::{Failure, objects, rbac};
use kube_cluster_programs::binaries;
use kube_cluster_programs::progress::Progress;

use super::control_plane::ControlPlane;
use super::server::Server;
use super::{Flags, Part, Parts};

/// The Service in `kube-system` by which earlier versions led API servers to one machine's process.
const NAME: &str = "metrics-server";

/// Asks the nodes what their pods use, for `kubectl top` and autoscalers.
pub(super) async fn start(
    flags: &Flags,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let mut built_in = control_plane.built_in(parts);
    let remove = async |admin| withdraw(&admin).await.and(rbac::revoke_old_metrics(&admin).await);
    built_in.once("former objects of the metrics API", remove).await;
    if !flags.features.has(Part::MetricsServer) {
        return Ok(());
    }
    if flags.authorization_mode.contains(&AuthorizationMode::Rbac) {
        built_in.keep("the roles of the metrics API", async |admin| rbac::grant_metrics(&admin).await).await;
    }
    if let Server::Inside(cluster) = &control_plane.api {
        let scraping = binaries::kube_apiserver::serve_metrics(cluster.api(), parts.shutdown.clone()).await;
        parts.beside("metrics", scraping);
    }
    progress.ready("metrics", "for kubectl top and autoscalers");
    Ok(())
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
