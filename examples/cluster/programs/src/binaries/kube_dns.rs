//! The `kube-dns` program: cluster DNS in a pod.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Once;

use clap::Parser;
use http::StatusCode;
use kube_cluster_compose::{Failure, configure_dns};
use kube_netproxy::dns::{Config, Dns};
use kube_netproxy::internal::dns::{Upstreams, with_upstreams};
use kube_shared_base::bounded;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::network::client;
use crate::network::health::{TextResponse, plain};
use crate::node::node_role::{bind, wildcard_address};
use crate::output::stdio;
use crate::roles;

/// The port of the readiness probe, as in CoreDNS.
pub const READY_PORT: u16 = 8181;
const DNS_PORT: u16 = 53;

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
    let (_, upstreams) = watch::channel(host_upstreams(flags.service_ip));
    let server = Dns::new(client::connect(None, None).await?, config)?;
    let server = configure_dns(with_upstreams(server, upstreams), &flags.node);

    let ready = server.ready();
    let probes = plain::serve(wildcard_address(READY_PORT), move |_| {
        let status = if *ready.borrow() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        TextResponse::plain(status, "").into_http()
    });

    let address = wildcard_address(DNS_PORT);
    let queries = server.run(UdpSocket::bind(address).await?, bind(address).await?, shutdown);
    tokio::select! {
        served = queries => Ok(served?),
        failed = probes => failed,
    }
}

/// Reads the host's nameservers. A host may list cluster DNS among them, to which queries would loop.
pub fn host_upstreams(service_ip: IpAddr) -> Upstreams {
    let mut upstreams = read_resolv_conf(Path::new("/etc/resolv.conf"));
    upstreams.servers.retain(|server| server.ip() != service_ip);
    upstreams
}

/// Reads a `resolv.conf`. A missing or unreadable file counts as empty.
fn read_resolv_conf(path: &Path) -> Upstreams {
    let bytes = match bounded::read(path, bounded::MAX_CONFIG_BYTES) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            // A machine reads the file periodically.
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(%error, "failed to read {}, so its nameservers are not used", path.display());
            });
            Vec::new()
        }
    };

    // The file is the host's, and the C library accepts bytes that are not UTF-8, such as a Latin-1 comment.
    Upstreams::from_resolv_conf(&String::from_utf8_lossy_owned(bytes))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn resolv_conf_with_latin1_comment_keeps_its_nameservers() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"# g\xe9n\xe9r\xe9\nnameserver 192.0.2.1\n").unwrap();

        assert_eq!(read_resolv_conf(file.path()).servers, [SocketAddr::from(([192, 0, 2, 1], DNS_PORT))]);
    }
}
