//! Checks periodically that cluster DNS answers at the address that pods use.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use kube_cluster_compose::{Failure, TaskSupervisor};
use tokio::net::UdpSocket;
use tokio::time::sleep;

use crate::components::health::observe::within;
use crate::components::health::{HealthBoard, Reason};
use crate::resolve::cluster_dns;
use crate::resolve::specs::NodeSpec;

const TIMEOUT: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// The number of consecutive failures that count as a fault. They take longer than a starting node needs for its
/// Service rules and endpoints.
const MAX_FAILURES: u32 = 8;
const DNS_PORT: u16 = 53;
/// The maximum size of a DNS message over UDP without EDNS.
const MAX_RESPONSE_BYTES: usize = 512;

/// Probes in the background, if the node has real pods and the rules that lead to the server are its own.
pub(crate) fn start(spec: &NodeSpec, health: &HealthBoard, supervisor: &TaskSupervisor) {
    let node = spec.local();
    let serves_dns = spec.dns.is_enabled && spec.proxy.is_enabled && node.runs_pods() && node.owns_nftables();
    if !serves_dns {
        return;
    }
    let Some(server) = cluster_dns::address(node) else { return };

    let name = format!("kubernetes.default.svc.{}.", spec.dns.cluster_domain);
    health.set_service(Reason::DnsFailing, false);
    supervisor.spawn_until_shutdown("DNS probe", run(node.ip, server, name, health.clone()));
}

async fn run(source: IpAddr, server: IpAddr, name: String, health: HealthBoard) {
    let mut failures = 0_u32;
    loop {
        let mut cause = None;
        match within(TIMEOUT, resolve(source, server, &name)).await {
            Ok(()) => failures = 0,
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures >= MAX_FAILURES {
                    cause = Some(format!("cluster DNS at {server} fails: {error}"));
                }
            }
        }

        let has_passed = failures == 0;
        health.set_service(Reason::DnsFailing, has_passed);
        health.report(Reason::DnsFailing, cause);

        sleep(if has_passed { INTERVAL } else { RETRY_INTERVAL }).await;
    }
}

/// Queries `server` from the address `source`, and fails unless the response has an address for `name`.
async fn resolve(source: IpAddr, server: IpAddr, name: &str) -> Result<(), Failure> {
    let record_type = if server.is_ipv4() { RecordType::A } else { RecordType::AAAA };
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(name)?, record_type));

    let socket = UdpSocket::bind(SocketAddr::new(source, 0)).await?;
    socket.connect((server, DNS_PORT)).await?;
    socket.send(&query.to_vec()?).await?;

    let mut buffer = [0; MAX_RESPONSE_BYTES];
    let length = socket.recv(&mut buffer).await?;
    let response = Message::from_vec(buffer.get(..length).unwrap_or_default())?;
    if response.answers.is_empty() {
        return Err(format!("it has no address for {name}").into());
    }
    Ok(())
}
