//! Settings of cluster DNS.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::rr::Name;
use ipnet::IpNet;

use super::Shortcuts;
use crate::{Error, Result};

/// Settings of cluster DNS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The cluster's domain. Default: `cluster.local`.
    pub cluster_domain: String,
    /// Servers asked for all other names, in this order. Default: none; such names are refused.
    pub upstreams: Vec<SocketAddr>,
    /// Servers that know a domain better, by its name: `corp.example` and all names below it are asked of these alone. Default: none.
    pub stub_domains: BTreeMap<String, Vec<SocketAddr>>,
    /// How far search lists are followed for [pods that are known](super::Dns::with_pods_of). Default: to names of the cluster.
    pub shortcuts: Shortcuts,
    /// The node's own search list, which its pods have after the cluster's domains. Default: none.
    pub search_domains: Vec<String>,
    /// Whom the server is for, by address; questions of others are refused. Default: empty, for everybody who reaches it.
    pub clients: Vec<IpNet>,
    /// Seconds for which clients may keep answers about the cluster. Default: 30.
    pub ttl: u32,
    /// Time an upstream has to answer before the next is asked. Default: 2 s.
    pub upstream_timeout: Duration,
    /// Questions forwarded at a time; more are answered with "server failure". Default: 1000.
    pub in_flight: usize,
    /// Forwarded answers kept. Default: 10,000.
    pub cache_entries: usize,
    /// Longest time for which a forwarded answer is kept. Default: 1 h.
    pub cache_ttl: Duration,
    /// TCP connections at a time; more wait. Default: 256.
    pub connections: usize,
    /// Silence after which a TCP connection is closed. Default: 10 s.
    pub idle_timeout: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cluster_domain: "cluster.local".into(),
            upstreams: Vec::new(),
            stub_domains: BTreeMap::new(),
            shortcuts: Shortcuts::default(),
            search_domains: Vec::new(),
            clients: Vec::new(),
            ttl: 30,
            upstream_timeout: Duration::from_secs(2),
            in_flight: 1000,
            cache_entries: 10_000,
            cache_ttl: Duration::from_secs(3600),
            connections: 256,
            idle_timeout: Duration::from_secs(10),
        }
    }
}

impl Config {
    /// The cluster's domain as a name, ending in a dot.
    ///
    /// # Errors
    /// [`Error::Invalid`] when it is none.
    pub(crate) fn domain(&self) -> Result<Name> {
        let invalid = |reason: String| Error::Invalid { field: "cluster_domain", reason };
        let mut name = Name::from_ascii(&self.cluster_domain).map_err(|error| invalid(error.to_string()))?;
        if name.is_root() {
            return Err(invalid("must not be empty".into()));
        }
        name.set_fqdn(true);
        Ok(name.to_lowercase())
    }

    /// Stub domains as names with their servers, the longest names first.
    ///
    /// # Errors
    /// [`Error::Invalid`] when one is no name or has no server.
    pub(super) fn stubs(&self) -> Result<Vec<(Name, Vec<SocketAddr>)>> {
        let mut stubs = Vec::new();
        for (domain, servers) in &self.stub_domains {
            let invalid = |reason: String| Error::Invalid { field: "stub_domains", reason };
            let mut name =
                Name::from_ascii(domain).map_err(|error| invalid(format!("{domain:?}: {error}")))?;
            if servers.is_empty() {
                return Err(invalid(format!("{domain:?} has no servers")));
            }
            name.set_fqdn(true);
            stubs.push((name.to_lowercase(), servers.clone()));
        }
        stubs.sort_by_key(|(name, _)| std::cmp::Reverse(name.num_labels()));
        Ok(stubs)
    }

    /// The search list as names, and the root; empty where nobody follows it.
    pub(super) fn search(&self) -> Result<Vec<Name>> {
        let domains = self
            .search_domains
            .iter()
            .map(String::as_str)
            .chain(["."])
            .filter(|_| self.shortcuts == Shortcuts::All);
        let names: std::result::Result<_, _> = domains.map(Name::from_ascii).collect();
        names.map_err(|error| Error::Invalid { field: "search_domains", reason: error.to_string() })
    }

    /// Says whether the values make sense.
    ///
    /// # Errors
    /// [`Error::Invalid`] names the field.
    pub fn validate(&self) -> Result<()> {
        self.domain()?;
        self.stubs()?;
        self.search()?;
        for (field, value) in [("in_flight", self.in_flight), ("connections", self.connections)] {
            if value == 0 {
                return Err(Error::Invalid { field, reason: "must be more than zero".into() });
            }
        }
        Ok(())
    }
}
