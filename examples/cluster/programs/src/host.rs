//! What the binaries ask this machine.

use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use kube_node::network::host::{Fallbacks, HostNetwork};
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::watch;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::role_logs;

static NODE_IP: Mutex<Option<IpAddr>> = Mutex::new(None);

/// Between two looks at what the machine may change.
#[doc(hidden)]
pub const POLL: Duration = Duration::from_secs(2);

/// Whether this process may make containers and network rules.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// The machine's host name in lower case, as node names are.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().to_lowercase()
}

/// The address that this machine's packets to the outside carry; without a default route its first one; loopback if it has none. Once a node has
/// started in this process, that node's.
pub fn node_ip() -> IpAddr {
    NODE_IP.lock().unwrap_or_else(find_node_ip)
}

/// Lets all parts of this process agree on the machine's address, whatever DHCP does meanwhile.
#[doc(hidden)]
pub fn pin_node_ip(address: IpAddr) {
    *NODE_IP.lock() = Some(address);
}

/// Sends nothing: connecting a UDP socket only looks up the route.
#[doc(hidden)]
pub fn find_node_ip() -> IpAddr {
    let routed = || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect("198.51.100.1:9")?;
        socket.local_addr()
    };
    let routed = routed().ok().map(|address| address.ip()).filter(|address| *address != Fallbacks::ADDRESS);
    let first = || Some(HostNetwork::read().ok()?.first_address()?.into());
    routed.filter(|address| !address.is_unspecified()).or_else(first).unwrap_or(IpAddr::from([127, 0, 0, 1]))
}

/// The node's address where IPv6 is the cluster's primary family.
#[doc(hidden)]
pub fn node_ipv6() -> Option<IpAddr> {
    let pinned = *NODE_IP.lock();
    pinned.filter(IpAddr::is_ipv6).or_else(find_node_ipv6)
}

/// The source address of the default IPv6 route, else the first routable IPv6 address. Sends nothing.
#[doc(hidden)]
pub fn find_node_ipv6() -> Option<IpAddr> {
    let routed = || {
        let socket = UdpSocket::bind("[::]:0")?;
        socket.connect("[2001:db8:ffff::1]:9")?;
        socket.local_addr()
    };
    let host = HostNetwork::read().ok()?;
    let routed = routed().ok().map(|address| address.ip()).filter(|address| host.has(*address));
    routed.or_else(|| host.first_ipv6_address().map(IpAddr::V6))
}

/// A fact about the machine as it changes, for as long as somebody listens. `read` must be quick; where it has no answer the last one stays.
#[doc(hidden)]
pub fn follow<T>(read: impl Fn() -> Option<T> + Send + 'static) -> watch::Receiver<T>
where
    T: Default + PartialEq + Send + Sync + 'static,
{
    let (sender, receiver) = watch::channel(read().unwrap_or_default());
    tokio::spawn(async move {
        while tokio::time::timeout(POLL, sender.closed()).await.is_err() {
            if let Some(new) = read().filter(|new| *new != *sender.borrow()) {
                sender.send_replace(new);
            }
        }
    });
    receiver
}

/// The machine's networks that overlap one of `ranges`, as they change. Needs a tokio runtime.
pub fn networks_within(ranges: Vec<IpNet>) -> watch::Receiver<Vec<IpNet>> {
    follow(move || {
        let networks = HostNetwork::read().ok()?.networks.into_iter();
        let within = networks.filter(|network| ranges.iter().any(|range| network.overlaps(*range)));
        Some(within.map(|network| network.range()).collect())
    })
}

/// Where a cluster keeps its state unless it is told: `/var/lib/kube`, or below the home folder of an ordinary user.
pub fn default_data_dir() -> PathBuf {
    match (is_root(), std::env::var_os("HOME")) {
        (false, Some(home)) => PathBuf::from(home).join(".local/share/kube"),
        _ => PathBuf::from("/var/lib/kube"),
    }
}

/// A path that a flag names, made absolute. A leading `~` is the user's home directory.
///
/// # Errors
/// The path is empty, the working directory is gone, or the home directory is not known.
pub fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(crate::home::expand(path.as_ref())?)
}

/// Raises the number of open files to what the machine allows: every watch and every container holds some.
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::debug!(%error, "raising the open file limit");
    }
}

/// Prints what the components log, by `level` or else by `RUST_LOG`; warnings unless told otherwise.
pub fn log_to_stderr(level: Option<&str>) {
    // The client logs errors that it also returns, to parts that report them or try again.
    let up_to = |level| tracing_subscriber::EnvFilter::new(format!("{level},kube_client=off"));
    let filter = match level {
        Some(level) => up_to(level),
        None => tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| up_to("warn")),
    };
    let colours = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let printed = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(colours);
    printed.with_writer(std::io::stderr).finish().with(role_logs::layer()).init();
}
