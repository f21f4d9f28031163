use std::net::Ipv4Addr;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::health::{Check, Endpoint, Gate, Health};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use super::Parts;
use super::control_plane::ControlPlane;

/// Serves a role's health and metrics on its usual port, where whoever watches over clusters looks for them.
pub(super) fn serve(
    (role, port): (&'static str, u16),
    ready: watch::Receiver<bool>,
    metrics: Registry,
    control_plane: &ControlPlane,
    parts: &mut Parts,
) {
    let admin = control_plane.admin();
    let gate = Gate::new(admin.clone(), admin).trusting(control_plane.pki.ca_pem());
    let health = Health {
        ready: vec![Check::new("sync", move || *ready.borrow())],
        metrics: Arc::new(metrics),
        config: None,
        gate: Some(gate),
    };
    let endpoint = Endpoint { address: (Ipv4Addr::LOCALHOST, port).into(), identity: None };
    let shutdown = parts.shutdown.clone();
    parts.spawn(role, async move {
        health.serve_if_free(endpoint, shutdown).await;
        Ok::<_, Failure>(())
    });
}
