//! Parses `NO_PROXY` as Go does. Names are not resolved: a CIDR matches only hosts that are IP literals.

use std::net::IpAddr;

use ipnet::IpNet;

/// One entry of `NO_PROXY`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NoProxyRule {
    hosts: HostMatcher,
    port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum HostMatcher {
    All,
    Network(IpNet),
    /// `example.com`: matches the domain and its subdomains.
    Domain(String),
    /// `.example.com` or `*.example.com`: matches only the subdomains.
    Subdomains(String),
}

/// Parses a `NO_PROXY` list, separated by commas or whitespace.
pub(crate) fn parse(list: &str) -> Vec<NoProxyRule> {
    list.to_lowercase()
        .split([',', ' ', '\t', '\r', '\n'])
        .filter(|entry| !entry.is_empty())
        .map(parse_rule)
        .collect()
}

fn parse_rule(entry: &str) -> NoProxyRule {
    let (host, port) = match entry.rsplit_once(':').map(|(host, port)| (host, port.parse())) {
        Some((host, Ok(port))) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (entry, None),
    };
    let host = host.trim_matches(['[', ']']).trim_end_matches('.');
    let network = host.parse().ok().or_else(|| host.parse::<IpAddr>().ok().map(IpNet::from));
    let hosts = match (network, host.trim_start_matches('*').strip_prefix('.')) {
        _ if host == "*" => HostMatcher::All,
        (Some(network), _) => HostMatcher::Network(network),
        (None, Some(domain)) => HostMatcher::Subdomains(domain.to_owned()),
        (None, None) => HostMatcher::Domain(host.to_owned()),
    };
    NoProxyRule { hosts, port }
}

impl NoProxyRule {
    /// Whether this entry matches `host` and `port`. `host` must be lower case and without IPv6 brackets.
    pub(crate) fn matches(&self, host: &str, port: u16) -> bool {
        let is_subdomain_of =
            |domain: &str| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
        let host_matches = match (&self.hosts, host.parse::<IpAddr>()) {
            (HostMatcher::All, _) => true,
            (HostMatcher::Network(network), Ok(address)) => network.contains(&address.to_canonical()),
            (HostMatcher::Domain(domain), Err(_)) => host == domain || is_subdomain_of(domain),
            (HostMatcher::Subdomains(domain), Err(_)) => is_subdomain_of(domain),
            _ => false,
        };
        host_matches && self.port.is_none_or(|rule_port| rule_port == port)
    }
}
