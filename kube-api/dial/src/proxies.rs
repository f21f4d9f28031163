//! Which proxy leads to a host.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;

use ipnet::IpNet;
use parking_lot::RwLock;

use crate::Proxy;
use crate::no_proxy::{self, Rule};

/// Names that no proxy can resolve to what is meant.
const LOCAL_NAMES: &str = "localhost,.svc,.svc.cluster.local,.pod.cluster.local";

/// A variable's proxy, or why it is none.
type Setting = Option<Result<Proxy, String>>;

/// A process's proxy configuration. The default has no proxies.
///
/// Regardless of `NO_PROXY`, these are reached directly: `localhost`, the machine's own addresses, names under `.svc`,
/// and the [cluster's networks](Self::set_cluster_networks). Clones share the latter.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    http: Setting,
    https: Setting,
    no_proxy: Vec<Rule>,
    cluster: Arc<RwLock<Vec<IpNet>>>,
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
        Self { http: proxy("HTTP_PROXY"), https: proxy("HTTPS_PROXY"), no_proxy, cluster: Arc::default() }
    }

    /// Replaces the node, pod and Service CIDRs, which bypass the proxy.
    pub fn set_cluster_networks(&self, networks: impl IntoIterator<Item = IpNet>) {
        *self.cluster.write() = networks.into_iter().collect();
    }

    /// The proxy for `https://host:port`; `None` to connect directly.
    ///
    /// # Errors
    /// If `HTTPS_PROXY` applies and is not a valid proxy URL.
    pub fn for_https(&self, host: &str, port: u16) -> io::Result<Option<&Proxy>> {
        self.select(&self.https, host, port)
    }

    /// The proxy for `http://host:port`; `None` to connect directly.
    ///
    /// # Errors
    /// If `HTTP_PROXY` applies and is not a valid proxy URL.
    pub fn for_http(&self, host: &str, port: u16) -> io::Result<Option<&Proxy>> {
        self.select(&self.http, host, port)
    }

    fn select<'a>(&self, setting: &'a Setting, host: &str, port: u16) -> io::Result<Option<&'a Proxy>> {
        let setting = setting.as_ref().filter(|_| !self.is_direct(host, port));
        let invalid = |cause: &String| io::Error::new(io::ErrorKind::InvalidInput, cause.clone());
        setting.map(|setting| setting.as_ref().map_err(invalid)).transpose()
    }

    fn is_direct(&self, host: &str, port: u16) -> bool {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_lowercase();
        let is_inside = |address: IpAddr| {
            address.is_loopback()
                || self.cluster.read().iter().any(|network| network.contains(&address))
                || is_own(address)
        };
        self.no_proxy.iter().any(|rule| rule.matches(&host, port))
            || host.parse().is_ok_and(|address: IpAddr| is_inside(address.to_canonical()))
    }
}

/// Whether the machine has this address now: packets to it would carry it as their source. None is sent.
fn is_own(address: IpAddr) -> bool {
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
