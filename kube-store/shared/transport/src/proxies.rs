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

/// The proxy from an environment variable, or its parse error; `None` if the variable is unset.
type ProxySetting = Option<Result<Proxy, String>>;

/// A process's proxy configuration. The default has no proxies.
///
/// Regardless of `NO_PROXY`, these bypass the proxy: `localhost`, the host's own IP addresses, names under
/// `.svc`, and the [cluster's networks](Self::set_cluster_networks). Clones share the cluster's networks.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    http: ProxySetting,
    https: ProxySetting,
    no_proxy: Vec<NoProxyRule>,
    cluster_networks: Arc<RwLock<Vec<IpNet>>>,
    cluster_names: Arc<RwLock<Vec<NoProxyRule>>>,
}

impl Proxies {
    /// Reads `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` through `variable`, falling back to the lower-case names. An
    /// invalid proxy URL fails only the connections that would use it.
    #[doc(alias = "from_env")]
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            let set = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
            set(name).or_else(|| set(&name.to_lowercase()))
        };
        let proxy = |name| Some(Proxy::parse(&read(name)?).map_err(|error| format!("{name}: {error}")));
        let no_proxy = no_proxy::parse(&format!("{LOCAL_NAMES},{}", read("NO_PROXY").unwrap_or_default()));
        Self {
            http: proxy("HTTP_PROXY"),
            https: proxy("HTTPS_PROXY"),
            no_proxy,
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
        self.select(&self.https, host, port)
    }

    /// The proxy for `http://host:port`; `None` to connect directly.
    ///
    /// # Errors
    /// Fails if `HTTP_PROXY` applies and is not a valid proxy URL.
    pub fn for_http(&self, host: &str, port: u16) -> io::Result<Option<&Proxy>> {
        self.select(&self.http, host, port)
    }

    fn select<'a>(&self, setting: &'a ProxySetting, host: &str, port: u16) -> io::Result<Option<&'a Proxy>> {
        let setting = setting.as_ref().filter(|_| !self.bypasses_proxy(host, port));
        let invalid = |cause: &String| io::Error::new(io::ErrorKind::InvalidInput, cause.clone());
        setting.map(|setting| setting.as_ref().map_err(invalid)).transpose()
    }

    fn bypasses_proxy(&self, host: &str, port: u16) -> bool {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_lowercase();
        let is_internal = |address: IpAddr| {
            address.is_loopback()
                || self.cluster_networks.read().iter().any(|network| network.contains(&address))
                || is_local_address(address)
        };
        self.no_proxy.iter().chain(&*self.cluster_names.read()).any(|rule| rule.matches(&host, port))
            || host.parse().is_ok_and(|address: IpAddr| is_internal(address.to_canonical()))
    }
}

/// Whether `address` is currently assigned to this host: connects a UDP socket to it and compares the source
/// address. No packet is sent.
fn is_local_address(address: IpAddr) -> bool {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address)
}

#[cfg(test)]
mod tests;
