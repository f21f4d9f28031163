//! Gives node ports and load balancers addresses on the host.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use kube::{Client, ResourceExt};
use kube_ctrl_informer::{Field, Source, WatchedMap, seed_for};
use tokio::task::JoinSet;

use super::ports::{Forward, Ports};
use super::route::Target;
use crate::named::Protocol;

const MAX_FORWARDS: usize = 4096;
const FIRST_SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// Publishes the current Services, and returns the task that follows their changes.
pub(super) async fn publish(client: Client, ports: Arc<Ports>) -> JoinSet<()> {
    let mut services = WatchedMap::of(Source::all::<Service>(client, seed_for("supervisor")), forwards);
    let _synced_later = tokio::time::timeout(FIRST_SYNC_TIMEOUT, sync(&mut services, &ports)).await;

    let mut task = JoinSet::new();
    task.spawn(async move {
        loop {
            sync(&mut services, &ports).await;
        }
    });
    task
}

async fn sync(services: &mut WatchedMap<Service, Vec<Forward>>, ports: &Ports) {
    let desired = services.changed(None).await.values().flatten().take(MAX_FORWARDS).cloned().collect();
    ports.sync_services(desired).await;
}

fn forwards(service: &Service) -> Option<Vec<Forward>> {
    let ports = service.spec.as_ref()?.ports.items();
    Some(ports.iter().filter_map(|port| port_forwards(service, port)).flatten().collect())
}

fn port_forwards(service: &Service, port: &ServicePort) -> Option<Vec<Forward>> {
    let protocol = match port.protocol.as_deref() {
        None | Some("TCP") => Protocol::Tcp,
        Some("UDP") => Protocol::Udp,
        Some(_) => return None,
    };
    let number = u16::try_from(port.port).ok()?;
    let name = format!("{}/{}:{number}", service.namespace()?, service.name_any());

    let mut forwards = Vec::new();
    if let Some(node_port) = port.node_port.and_then(|port| u16::try_from(port).ok()) {
        forwards.push(Forward {
            name: format!("NodePort {name}"),
            protocol,
            target: Target::AnyNode(node_port),
        });
    }
    if let Some(ip) = load_balancer_ip(service) {
        let target = Target::Service((ip, number).into());
        forwards.push(Forward { name: format!("LoadBalancer {name}"), protocol, target });
    }
    Some(forwards)
}

fn load_balancer_ip(service: &Service) -> Option<Ipv4Addr> {
    let addresses = service.status.as_ref()?.load_balancer.as_ref()?.ingress.items();
    addresses.iter().find_map(|address| address.ip.as_ref()?.parse().ok())
}
