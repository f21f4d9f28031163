//! Forwards ports of the host's loopback to the listeners in the node's network namespace.

use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::failure::about;
use kube_cluster_programs::progress::Progress;
use kube_shared_transport::host_network;
use tokio::net::TcpListener;

use crate::host::tcp_relay;
use crate::resolve::specs::HostPorts;

/// The limit of connections for each port.
const MAX_CONNECTIONS: usize = 4096;
/// The amount added to a port that only root may bind, so that 80 becomes 8080.
const PRIVILEGED_PORT_OFFSET: u16 = 8000;

/// Publishes the API server, which is required, and the ingress and the kubelet, whose ports may be taken.
pub(super) async fn publish(
    ports: &HostPorts,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let api_port = ports.api_server;
    let api = bind(api_port).await.map_err(|error| about(format!("port {api_port}"), &error))?;
    supervisor.spawn_until_shutdown("host ports", forward(api, api_port));

    let mut published = vec![format!("API 127.0.0.1:{api_port}")];

    for OptionalPort { name, flag, port } in optional_ports(ports) {
        match bind_or_shift(port).await {
            Ok(listener) => {
                published.push(format!("{name} {}", listener.local_addr()?));
                supervisor.spawn_until_shutdown("host ports", forward(listener, port));
            }
            Err(error) => {
                progress.say(&format!("  the host has no port for the {name}: {error} (see --{flag})"))
            }
        }
    }

    progress.ready("host ports", &published.join(", "));
    Ok(())
}

/// A port without which the node still starts.
struct OptionalPort {
    name: &'static str,
    /// The command line flag that sets the port.
    flag: &'static str,
    port: u16,
}

/// Returns the optional ports that are enabled.
fn optional_ports(ports: &HostPorts) -> Vec<OptionalPort> {
    let mut enabled = Vec::new();
    if let Some(port) = ports.ingress_http {
        enabled.push(OptionalPort { name: "HTTP ingress", flag: "ingress-http-port", port: port.get() });
    }
    if let Some(port) = ports.ingress_https {
        enabled.push(OptionalPort { name: "HTTPS ingress", flag: "ingress-https-port", port: port.get() });
    }
    if let Some(port) = ports.kubelet {
        enabled.push(OptionalPort { name: "kubelet", flag: "kubelet-port", port: port.get() });
    }
    enabled
}

/// Binds a port of the loopback interface in the host's network namespace.
async fn bind(port: u16) -> io::Result<TcpListener> {
    host_network::run(TcpListener::bind((Ipv4Addr::LOCALHOST, port))).await
}

/// Binds `port`, or a higher one if only root may bind it.
async fn bind_or_shift(port: u16) -> io::Result<TcpListener> {
    match bind(port).await {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            bind(port.saturating_add(PRIVILEGED_PORT_OFFSET)).await
        }
        bound => bound,
    }
}

async fn forward(listener: TcpListener, port: u16) {
    tcp_relay::serve(listener, (Ipv4Addr::LOCALHOST, port).into(), MAX_CONNECTIONS).await
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn forwarded_port_answers_after_half_close() {
        let outer = bind(0).await.unwrap();
        let inner = bind(0).await.unwrap();
        let mut client = TcpStream::connect(outer.local_addr().unwrap()).await.unwrap();
        tokio::spawn(forward(outer, inner.local_addr().unwrap().port()));
        client.write_all(b"ping").await.unwrap();
        client.shutdown().await.unwrap();
        let mut server = inner.accept().await.unwrap().0;
        let mut text = String::new();
        server.read_to_string(&mut text).await.unwrap();
        server.write_all(b" pong").await.unwrap();
        drop(server);
        client.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "ping pong");
    }
}
