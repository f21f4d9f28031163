use std::net::Ipv4Addr;
use std::sync::Arc;

use kube_cluster_compose::ComponentAssembler;
use kube_cluster_programs::health::{Check, DelegatedAuth, Endpoint, Health};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

/// Serves a component's health and metrics endpoints on its standard port, where monitoring tools expect them.
pub(super) fn serve(
    (role, port): (&'static str, u16),
    ready: watch::Receiver<bool>,
    metrics: Registry,
    assembly: &ComponentAssembler,
    ca_pem: &str,
) {
    let admin = assembly.admin();
    let gate = DelegatedAuth::new(admin.clone(), admin).trusting(ca_pem);
    let health = Health {
        ready: vec![Check::new("sync", move || *ready.borrow())],
        metrics: Arc::new(metrics),
        config: None,
        gate: Some(gate),
    };

    let endpoint = Endpoint { address: (Ipv4Addr::LOCALHOST, port).into(), identity: None };
    let supervisor = assembly.supervisor();
    supervisor.spawn_infallible(role, health.serve_component(role, endpoint, supervisor.shutdown()));
}
