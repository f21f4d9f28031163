//! The `kube-dns` program: cluster DNS in a pod.

use std::net::IpAddr;
use std::process::ExitCode;

use clap::Parser;
use http::StatusCode;
use kube_cluster_compose::{Failure, configure_dns};
use kube_netproxy::dns::{Config, Dns};
use kube_netproxy::internal::dns::{Upstreams, with_upstreams};
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;

use crate::network::client;
use crate::network::health::{TEXT, plain};
use crate::node::node_role::{bind, wildcard_address};
use crate::output::stdio;
use crate::roles;

/// The port of the readiness probe, as in CoreDNS.
pub const READY_PORT: u16 = 8181;

/// Serves cluster DNS on port 53, with the pod's ServiceAccount.
#[derive(Parser)]
struct KubeDnsFlags {
    /// The name of the pod's node.
    #[arg(long)]
    node: String,
    /// The DNS domain of Services and pods.
    #[arg(long)]
    cluster_domain: String,
    /// The cluster IP of the Service kube-dns.
    #[arg(long)]
    service_ip: IpAddr,
}

pub(super) fn main() -> ExitCode {
    let flags = stdio::parse_or_exit::<KubeDnsFlags>();
    roles::main(|shutdown| serve(flags, shutdown))
}

async fn serve(flags: KubeDnsFlags, shutdown: CancellationToken) -> Result<(), Failure> {
    // Only the pod network reaches a pod, and its role cannot list the Nodes to learn their ranges.
    let clients = vec!["0.0.0.0/0".parse()?, "::/0".parse()?];
    let config = Config { cluster_domain: flags.cluster_domain, clients, ..Config::default() };
    let upstreams = tokio::sync::watch::channel(host_upstreams(flags.service_ip)).1;
    let server = Dns::new(client::connect(None, None).await?, config)?;
    let server = configure_dns(with_upstreams(server, upstreams), &flags.node);

    let ready = server.ready();
    let probes = plain::serve(wildcard_address(READY_PORT), move |_| {
        let status = if *ready.borrow() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        plain::respond((status, TEXT, ""))
    });

    let address = wildcard_address(53);
    let queries = server.run(UdpSocket::bind(address).await?, bind(address).await?, shutdown);
    tokio::select! {
        served = queries => Ok(served?),
        failed = probes => failed,
    }
}

/// Reads the host's nameservers. A host may list cluster DNS among them, to which queries would loop.
pub fn host_upstreams(service_ip: IpAddr) -> Upstreams {
    let text = match kube_shared_base::text::read("/etc/resolv.conf") {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        Err(error) => {
            // A machine reads the file periodically.
            static WARNING: std::sync::Once = std::sync::Once::new();
            WARNING.call_once(|| {
                tracing::warn!(%error, "failed to read /etc/resolv.conf, so its nameservers are not used");
            });
            String::new()
        }
    };

    let mut upstreams = Upstreams::from_resolv_conf(&text);
    upstreams.servers.retain(|server| server.ip() != service_ip);
    upstreams
}
