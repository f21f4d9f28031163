//! DNS names and IP addresses that are never auto-approved in a kubelet serving certificate.

use std::net::IpAddr;

use ipnet::IpNet;

/// Reserved DNS names, wildcards such as `*.example.test`, IP addresses and CIDRs.
#[derive(Clone, Debug, Default)]
pub(super) struct ManualApprovalSans(pub(super) Vec<String>);

impl ManualApprovalSans {
    pub(super) fn has_name(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.');
        let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        self.0.iter().map(|entry| entry.trim_end_matches('.')).any(|entry| {
            entry.eq_ignore_ascii_case(name)
                || wildcard.as_ref().is_some_and(|all| entry.eq_ignore_ascii_case(all))
        })
    }

    pub(super) fn has_ip(&self, ip: IpAddr) -> bool {
        self.0.iter().filter_map(|entry| parse_range(entry)).any(|range| range.contains(&ip))
    }
}

/// Parses a CIDR or a single address. Returns `None` for a DNS name.
fn parse_range(entry: &str) -> Option<IpNet> {
    entry.parse().ok().or_else(|| super::parse_ip(entry).map(IpNet::from))
}
