//! Host information and process setup shared by the binaries.

use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use kube_ctrl_informer::next_poll;
use kube_node::internal::network::host::{HostNetwork, LoopbackFallbacks};
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::watch;

use crate::output::logging::LogSetup;
pub use crate::system::privileges::is_root;

static NODE_IP: Mutex<Option<IpAddr>> = Mutex::new(None);

/// The poll interval for host state that can change.
pub const POLL: Duration = Duration::from_secs(2);

/// Returns the hostname in lower case, as required for node names.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().to_lowercase()
}

/// Returns the source address of the default route, else the host's first address, else loopback. Once a node
/// has started in this process, returns that node's IP.
pub fn node_ip() -> IpAddr {
    NODE_IP.lock().unwrap_or_else(find_node_ip)
}

/// Pins the node IP so that all components in this process agree on it, even if DHCP changes the address.
pub fn pin_node_ip(address: IpAddr) {
    *NODE_IP.lock() = Some(address);
}

pub(crate) fn unpin_node_ip() {
    *NODE_IP.lock() = None;
}

/// Detects the node IP. Sends no packets.
pub fn find_node_ip() -> IpAddr {
    // The destination is reserved for documentation (RFC 5737), so normally only the default route matches it.
    if let Ok(address) = route_source("0.0.0.0:0", "198.51.100.1:9")
        && address != LoopbackFallbacks::ADDRESS
        && !address.is_unspecified()
    {
        return address;
    }

    if let Ok(host) = HostNetwork::read()
        && let Some(address) = host.first_address()
    {
        return address.into();
    }
    IpAddr::from([127, 0, 0, 1])
}

/// Returns the source address of the route to `destination`. Connecting a UDP socket only looks up the route.
fn route_source(wildcard: &str, destination: &str) -> std::io::Result<IpAddr> {
    let socket = UdpSocket::bind(wildcard)?;
    socket.connect(destination)?;
    Ok(socket.local_addr()?.ip())
}

/// Returns the node IP for a cluster whose primary IP family is IPv6.
pub fn node_ipv6() -> Option<IpAddr> {
    let pinned = *NODE_IP.lock();
    pinned.filter(IpAddr::is_ipv6).or_else(find_node_ipv6)
}

/// Returns the source address of the default IPv6 route, else the first routable IPv6 address. Sends no packets.
pub fn find_node_ipv6() -> Option<IpAddr> {
    let host = HostNetwork::read().ok()?;
    match route_source("[::]:0", "[2001:db8:ffff::1]:9") {
        Ok(address) if host.has(address) => Some(address),
        _ => host.first_ipv6_address().map(IpAddr::V6),
    }
}

/// Polls `read` and publishes changes until all receivers are dropped. `read` must be quick. If it returns
/// `None`, the previous value is kept.
pub fn follow<T>(read: impl Fn() -> Option<T> + Send + 'static) -> watch::Receiver<T>
where
    T: Default + PartialEq + Send + Sync + 'static,
{
    let (sender, receiver) = watch::channel(read().unwrap_or_default());
    tokio::spawn(async move {
        while tokio::time::timeout_at(next_poll(POLL), sender.closed()).await.is_err() {
            if let Some(new) = read().filter(|new| *new != *sender.borrow()) {
                sender.send_replace(new);
            }
        }
    });
    receiver
}

/// Watches the host networks that overlap any of `ranges`. Requires a tokio runtime.
pub fn networks_within(ranges: Vec<IpNet>) -> watch::Receiver<Vec<IpNet>> {
    follow(move || {
        let networks = HostNetwork::read().ok()?.networks.into_iter();
        let within = networks.filter(|network| ranges.iter().any(|range| network.overlaps(*range)));
        Some(within.map(|network| network.range()).collect())
    })
}

/// Returns the default data directory: `/var/lib/kube` for root, otherwise `~/.local/share/kube`.
pub fn default_data_dir() -> PathBuf {
    let is_host_root = is_root() && !kube_shared_transport::host_network::is_separate();
    if !is_host_root && let Some(home) = std::env::var_os("HOME") {
        return PathBuf::from(home).join(".local/share/kube");
    }
    PathBuf::from("/var/lib/kube")
}

/// Makes a path from a flag absolute, expanding a leading `~`.
///
/// # Errors
/// Fails if the path is empty, the working directory is gone, or the home directory is unknown.
pub fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(crate::system::home::expand(path.as_ref())?)
}

/// Raises the open file limit to the hard limit, because every watch and container needs file descriptors.
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::debug!(%error, "raising the open file limit");
    }
}

/// Logs to stderr at `level`, else as `RUST_LOG` specifies, else at `warn`.
pub fn log_to_stderr(level: Option<&str>) {
    LogSetup::command().or_level(level).install();
}
