//! The health and metrics endpoints of the components that run in this process.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;

use kube_cluster_compose::{ComponentAssembler, Failure};
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::health::{Check, DelegatedAuth, Endpoint, Health};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::config::ComponentOptions;
use crate::resolve::specs::MetricsSpec;

/// Rejects a metrics address that the host does not have, with which a static pod would crash.
pub(super) fn check_addresses(options: &ComponentOptions) -> Result<(), Failure> {
    let spec = MetricsSpec::new(options);
    if let Some(ip) = options.metrics_bind_address {
        check_bindable(ip)?;
    }
    check_bindable(spec.controller_manager)?;
    check_bindable(spec.scheduler)
}

fn check_bindable(ip: IpAddr) -> Result<(), Failure> {
    if ip != Ipv4Addr::LOCALHOST {
        TcpListener::bind((ip, 0))
            .map_err(|error| format!("cannot serve metrics at the bind address {ip}: {error}"))
            .with_kind(ErrorKind::InvalidConfig)?;
    }
    Ok(())
}

/// Serves a component's health and metrics endpoints on its standard port, where monitoring tools expect them.
pub(super) fn serve(
    role: &'static str,
    address: SocketAddr,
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

    let endpoint = Endpoint { address, identity: None };
    let supervisor = assembly.supervisor();
    supervisor.spawn_infallible(role, health.serve_component(role, endpoint, supervisor.shutdown()));
}
