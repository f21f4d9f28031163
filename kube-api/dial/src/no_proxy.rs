//! `NO_PROXY`, as Go reads it. Names are not resolved: a CIDR matches hosts that are written as addresses.

use std::net::IpAddr;

use ipnet::IpNet;

/// One entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Hosts {
    All,
    Network(IpNet),
    /// `example.com`: the name and its subdomains.
    Domain(String),
    /// `.example.com` or `*.example.com`: only the subdomains.
    Subdomains(String),
}

/// The entries of a list with commas or blanks between them.
pub(crate) fn parse(list: &str) -> Vec<Rule> {
    list.to_lowercase()
        .split([',', ' ', '\t', '\r', '\n'])
        .filter(|entry| !entry.is_empty())
        .map(rule)
        .collect()
}

fn rule(entry: &str) -> Rule {
    let (host, port) = match entry.rsplit_once(':').map(|(host, port)| (host, port.parse())) {
        Some((host, Ok(port))) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (entry, None),
    };
    let host = host.trim_matches(['[', ']']).trim_end_matches('.');
    let network = host.parse().ok().or_else(|| host.parse::<IpAddr>().ok().map(IpNet::from));
    let hosts = match (network, host.trim_start_matches('*').strip_prefix('.')) {
        _ if host == "*" => Hosts::All,
        (Some(network), _) => Hosts::Network(network),
        (None, Some(domain)) => Hosts::Subdomains(domain.to_owned()),
        (None, None) => Hosts::Domain(host.to_owned()),
    };
    Rule { hosts, port }
}

impl Rule {
    /// Whether this entry is about `host`, which is in lower case and without brackets.
    pub(crate) fn matches(&self, host: &str, port: u16) -> bool {
        let is_below = |domain: &str| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
        let is_host = match (&self.hosts, host.parse::<IpAddr>()) {
            (Hosts::All, _) => true,
            (Hosts::Network(network), Ok(address)) => network.contains(&address.to_canonical()),
            (Hosts::Domain(domain), Err(_)) => host == domain || is_below(domain),
            (Hosts::Subdomains(domain), Err(_)) => is_below(domain),
            _ => false,
        };
        is_host && self.port.is_none_or(|only| only == port)
    }
}
