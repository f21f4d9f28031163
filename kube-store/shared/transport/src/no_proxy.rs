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
    let (host, port) = split_port(entry);
    let host = host.trim_matches(['[', ']']).trim_end_matches('.');

    let hosts = if host == "*" {
        HostMatcher::All
    } else if let Ok(network) = host.parse::<IpNet>() {
        HostMatcher::Network(network)
    } else if let Ok(address) = host.parse::<IpAddr>() {
        HostMatcher::Network(address.into())
    } else if let Some(domain) = host.trim_start_matches('*').strip_prefix('.') {
        HostMatcher::Subdomains(domain.to_owned())
    } else {
        HostMatcher::Domain(host.to_owned())
    };
    NoProxyRule { hosts, port }
}

/// Splits off an entry's port. The last group of an IPv6 address without brackets is not one.
fn split_port(entry: &str) -> (&str, Option<u16>) {
    if let Some((host, port)) = entry.rsplit_once(':')
        && let Ok(port) = port.parse()
        && (!host.contains(':') || host.ends_with(']'))
    {
        return (host, Some(port));
    }
    (entry, None)
}

impl NoProxyRule {
    /// Whether this entry matches `host` and `port`. `host` must be lower case and without IPv6 brackets.
    pub(crate) fn matches(&self, host: &str, port: u16) -> bool {
        let host_matches = match (&self.hosts, host.parse::<IpAddr>()) {
            (HostMatcher::All, _) => true,
            (HostMatcher::Network(network), Ok(address)) => network.contains(&address.to_canonical()),
            (HostMatcher::Domain(domain), Err(_)) => host == domain || is_subdomain(host, domain),
            (HostMatcher::Subdomains(domain), Err(_)) => is_subdomain(host, domain),
            _ => false,
        };
        host_matches && self.port.is_none_or(|rule_port| rule_port == port)
    }
}

fn is_subdomain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'))
}
