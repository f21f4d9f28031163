//! Selects the proxy for a host.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;

use ipnet::IpNet;
use parking_lot::RwLock;

use crate::Proxy;
use crate::no_proxy::{self, NoProxyRule};

/// Local and cluster-internal names, which a proxy cannot resolve correctly.
const LOCAL_NAMES: &str = "localhost,.svc,.svc.cluster.local,.pod.cluster.local";
/// The port of the discard service, for a socket that never sends.
const DISCARD_PORT: u16 = 9;

/// A process's proxy configuration. The default has no proxies.
///
/// Regardless of `NO_PROXY`, these bypass the proxy: `localhost`, the host's own IP addresses, names under
/// `.svc`, and the [cluster's networks](Self::set_cluster_networks). Clones share the cluster's networks.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    http: Option<ProxyVariable>,
    https: Option<ProxyVariable>,
    no_proxy: Vec<NoProxyRule>,
    cluster_networks: Arc<RwLock<Vec<IpNet>>>,
    cluster_names: Arc<RwLock<Vec<NoProxyRule>>>,
}

/// An environment variable that names a proxy.
#[derive(Debug, Clone)]
struct ProxyVariable {
    name: &'static str,
    proxy: Result<Proxy, Arc<io::Error>>,
}

impl Proxies {
    /// Reads `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` through `variable`, falling back to the lower-case names. An
    /// invalid proxy URL fails only the connections that would use it.
    #[doc(alias = "from_env")]
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let no_proxy = read_variable(&variable, "NO_PROXY").unwrap_or_default();
        Self {
            http: ProxyVariable::read(&variable, "HTTP_PROXY"),
            https: ProxyVariable::read(&variable, "HTTPS_PROXY"),
            no_proxy: no_proxy::parse(&format!("{LOCAL_NAMES},{no_proxy}")),
            cluster_networks: Arc::default(),
            cluster_names: Arc::default(),
        }
    }

    /// Replaces the node, pod and Service CIDRs, which bypass the proxy.
    pub fn set_cluster_networks(&self, networks: impl IntoIterator<Item = IpNet>) {
        *self.cluster_networks.write() = networks.into_iter().collect();
    }

    /// Makes the names of Services and pods in a cluster domain other than `cluster.local` bypass the proxy too.
    pub fn set_cluster_domain(&self, domain: &str) {
        *self.cluster_names.write() = no_proxy::parse(&format!(".svc.{domain},.pod.{domain}"));
    }

    /// The proxy for `https://host:port`; `None` to connect directly.
    ///
    /// # Errors
    /// Fails if `HTTPS_PROXY` applies and is not a valid proxy URL.
    pub fn for_https(&self, host: &str, port: u16) -> io::Result<Option<&Proxy>> {
        self.select(self.https.as_ref(), host, port)
    }

    /// The proxy for `http://host:port`; `None` to connect directly.
    ///
    /// # Errors
    /// Fails if `HTTP_PROXY` applies and is not a valid proxy URL.
    pub fn for_http(&self, host: &str, port: u16) -> io::Result<Option<&Proxy>> {
        self.select(self.http.as_ref(), host, port)
    }

    fn select<'a>(
        &self,
        variable: Option<&'a ProxyVariable>,
        host: &str,
        port: u16,
    ) -> io::Result<Option<&'a Proxy>> {
        let Some(ProxyVariable { name, proxy }) = variable else { return Ok(None) };
        if self.bypasses_proxy(host, port) {
            return Ok(None);
        }

        match proxy {
            Ok(proxy) => Ok(Some(proxy)),
            Err(error) => Err(io::Error::new(error.kind(), format!("{name}: {error}"))),
        }
    }

    fn bypasses_proxy(&self, host: &str, port: u16) -> bool {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_lowercase();
        let is_listed =
            self.no_proxy.iter().chain(&*self.cluster_names.read()).any(|rule| rule.matches(&host, port));
        is_listed || host.parse::<IpAddr>().is_ok_and(|address| self.is_internal(address.to_canonical()))
    }

    /// Whether `address` belongs to this host or to the cluster.
    fn is_internal(&self, address: IpAddr) -> bool {
        address.is_loopback()
            || self.cluster_networks.read().iter().any(|network| network.contains(&address))
            || source_address_for(address).is_ok_and(|source| source == address)
    }
}

impl ProxyVariable {
    fn read(variable: &impl Fn(&str) -> Option<String>, name: &'static str) -> Option<Self> {
        let url = read_variable(variable, name)?;
        Some(Self { name, proxy: Proxy::parse(&url).map_err(Arc::new) })
    }
}

/// Reads a variable by its upper-case `name`, or else by its lower-case one. A blank value counts as unset.
fn read_variable(variable: &impl Fn(&str) -> Option<String>, name: &str) -> Option<String> {
    let read = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
    read(name).or_else(|| read(&name.to_lowercase()))
}

/// Returns the address from which this host would reach `destination`, which is `destination` itself if that is
/// assigned to the host. Connecting a UDP socket selects the route without sending a packet.
fn source_address_for(destination: IpAddr) -> io::Result<IpAddr> {
    let unspecified: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0))?;
    socket.connect((destination, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests;
