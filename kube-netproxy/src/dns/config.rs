//! The cluster DNS configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::rr::Name;
use ipnet::IpNet;

use crate::limits::{memory_share, open_file_limit};
use crate::{Error, Result};

/// By default, the cache gets one entry for each this many bytes of memory, up to the maximum.
const MEMORY_PER_CACHE_ENTRY: u64 = 128 << 10;
const MAX_DEFAULT_CACHE_ENTRIES: usize = 10_000;
/// By default, a namespace gets one record for each this many bytes of memory, up to the maximum.
const MEMORY_PER_RECORD: u64 = 16 << 10;
const MAX_DEFAULT_RECORDS: usize = 1 << 20;

/// The configuration of the cluster DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The cluster's domain. Default: `cluster.local`.
    pub cluster_domain: String,
    /// Upstream nameservers for all other names, tried in order. Default: none; such queries are refused.
    pub upstreams: Vec<SocketAddr>,
    /// Stub domains and their nameservers: queries for `corp.example` and all names below it go only to the servers
    /// listed for it. Default: none.
    pub stub_domains: BTreeMap<String, Vec<SocketAddr>>,
    /// The extent of server-side search path resolution (autopath) for [watched
    /// pods](super::Dns::with_pods_of). Default: cluster names only.
    pub autopath: AutopathMode,
    /// The node's search domains, which follow the cluster's in its pods' search path. Default: none.
    pub search_domains: Vec<String>,
    /// CIDRs of the allowed clients; queries from others are refused. Default: empty, the clients are the server's own
    /// host and the addresses and `podCIDRs` of the cluster's Nodes, which the API client must be allowed to list and watch.
    /// Set it if the network plugin gives pods other addresses; `0.0.0.0/0` and `::/0` allow all clients.
    pub clients: Vec<IpNet>,
    /// TTL of cluster records, in seconds. Default: 30.
    pub ttl: u32,
    /// Timeout for one upstream before the next is tried. Default: 2 s.
    pub upstream_timeout: Duration,
    /// Maximum concurrent forwarded queries; further ones get `SERVFAIL`. One client gets half of what the others
    /// leave. Default: 1000, or an eighth of the open file limit if that is less.
    pub in_flight: usize,
    /// Maximum number of cached upstream responses. A large one counts once for each 256 bytes. Default: one
    /// for each 128 KiB of memory, at most 10,000.
    pub cache_entries: usize,
    /// Maximum time an upstream response is cached, and the maximum TTL that its records are served with.
    /// Default: 30 s, as kubeadm configures CoreDNS.
    pub cache_ttl: Duration,
    /// Maximum concurrent TCP connections; further ones are closed. One client gets half of what the others
    /// leave. Default: 256, or a sixteenth of the open file limit if that is less.
    pub connections: usize,
    /// Idle timeout of a TCP connection. Default: 10 s.
    pub idle_timeout: Duration,
    /// The most records for the ports and endpoints of one namespace's Services. Beyond it, the largest Services keep only
    /// the records of their cluster IPs. A headless Service has one for each port of each endpoint. Default: one for each
    /// 16 KiB of memory, at most 1,048,576.
    pub namespace_records: usize,
}

/// How far a pod's DNS search path is resolved server-side, like CoreDNS's `autopath`.
///
/// A pod in `shop` that resolves `db.other` first queries `db.other.shop.svc.cluster.local`. The response is a CNAME to
/// the name at which its search would end, with that name's addresses. If it has none of the queried family, the response
/// is empty. Names below a Service in the pod's own namespace are always taken literally.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AutopathMode {
    /// Disables server-side search path resolution.
    None,
    /// Resolves the search path server-side only if it ends at a name in the cluster domain.
    #[default]
    Cluster,
    /// Resolves the search path server-side for both cluster names and external names. A pod that queries
    /// `db-0.app.shop.svc.cluster.local` while there is no Service `app` then gets the public `db-0.app`,
    /// since the query looks like the first step of a search for that name.
    All,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cluster_domain: "cluster.local".into(),
            upstreams: Vec::new(),
            stub_domains: BTreeMap::new(),
            autopath: AutopathMode::default(),
            search_domains: Vec::new(),
            clients: Vec::new(),
            ttl: 30,
            upstream_timeout: Duration::from_secs(2),
            in_flight: (open_file_limit() / 8).clamp(1, 1000),
            cache_entries: memory_share(MEMORY_PER_CACHE_ENTRY).min(MAX_DEFAULT_CACHE_ENTRIES),
            cache_ttl: Duration::from_secs(30),
            connections: (open_file_limit() / 16).clamp(1, 256),
            idle_timeout: Duration::from_secs(10),
            namespace_records: memory_share(MEMORY_PER_RECORD).min(MAX_DEFAULT_RECORDS),
        }
    }
}

impl Config {
    /// Parses the cluster domain as a lowercase, fully qualified DNS name.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the domain is empty or not a valid DNS name.
    pub(crate) fn domain(&self) -> Result<Name> {
        let mut name =
            Name::from_ascii(&self.cluster_domain).map_err(|error| invalid("cluster_domain", error))?;
        if name.is_root() {
            return Err(invalid("cluster_domain", "must not be empty"));
        }
        name.set_fqdn(true);
        Ok(name.to_lowercase())
    }

    /// Parses the stub domains and returns them with their nameservers, most specific domain first.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if a stub domain is not a valid DNS name or has no nameservers.
    pub(super) fn parse_stub_domains(&self) -> Result<Vec<(Name, Vec<SocketAddr>)>> {
        let mut stubs = Vec::new();
        for (domain, servers) in &self.stub_domains {
            let mut name = Name::from_ascii(domain)
                .map_err(|error| invalid("stub_domains", format!("{domain:?}: {error}")))?;
            if servers.is_empty() {
                return Err(invalid("stub_domains", format!("{domain:?} has no nameservers")));
            }
            name.set_fqdn(true);
            stubs.push((name.to_lowercase(), servers.clone()));
        }
        stubs.sort_by_key(|(name, _)| std::cmp::Reverse(name.num_labels()));
        Ok(stubs)
    }

    /// Parses the node's search domains and appends the root. Empty unless the whole search path is resolved
    /// server-side.
    pub(super) fn parse_search_domains(&self) -> Result<Vec<Name>> {
        if self.autopath != AutopathMode::All {
            return Ok(Vec::new());
        }

        let domains = self.search_domains.iter().map(String::as_str).chain(["."]);
        domains
            .map(|domain| Name::from_ascii(domain).map_err(|error| invalid("search_domains", error)))
            .collect()
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] with the name of the invalid field.
    pub fn validate(&self) -> Result<()> {
        self.domain()?;
        self.parse_stub_domains()?;
        self.parse_search_domains()?;
        if self.in_flight == 0 {
            return Err(invalid("in_flight", "must be greater than zero"));
        }
        if self.connections == 0 {
            return Err(invalid("connections", "must be greater than zero"));
        }
        Ok(())
    }
}

pub(super) fn invalid(field: &'static str, reason: impl ToString) -> Error {
    Error::Invalid { field, reason: reason.to_string() }
}
