//! Builds the `resolv.conf` of pods.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_openapi::api::core::v1::Pod;

use crate::{
    config::Config,
    pod::spec::{host_network, spec_of},
    seam::DnsConfig,
};

/// The limits of a `resolv.conf` that resolvers have, as upstream enforces them.
const MAX_SERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_LINE_BYTES: usize = 2048;
const MAX_DOMAIN_BYTES: usize = 253;

/// Drops the name servers and search domains that exceed the limits. Returns a warning for each shortened list.
pub(crate) fn apply_limits(dns: &mut DnsConfig) -> Vec<String> {
    let servers = dns.servers.len();
    let searches = dns.searches.len();
    dns.servers.truncate(MAX_SERVERS);
    dns.searches.truncate(MAX_SEARCHES);
    dns.searches.retain(|domain| domain.len() <= MAX_DOMAIN_BYTES);
    while dns.searches.join(" ").len() > MAX_SEARCH_LINE_BYTES {
        dns.searches.pop();
    }
    let mut warnings = Vec::new();
    if dns.servers.len() < servers {
        warnings.push(format!(
            "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
            dns.servers.join(" ")
        ));
    }
    if dns.searches.len() < searches {
        warnings.push(format!(
            "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
            dns.searches.join(" ")
        ));
    }
    warnings
}

/// Returns a pod's DNS configuration according to its `dnsPolicy` and `dnsConfig`. `host` is the node's own
/// configuration.
pub(crate) fn pod_dns(pod: &Pod, config: &Config, host: &DnsConfig) -> DnsConfig {
    let spec = spec_of(pod);
    let mut dns = match spec.dns_policy.as_deref() {
        Some("None") => DnsConfig::default(),
        _ if is_cluster_first(pod) && !config.cluster_dns.is_empty() => cluster_dns(pod, config, host),
        _ => host.clone(),
    };
    let Some(custom) = &spec.dns_config else { return dns };

    append_missing(&mut dns.servers, custom.nameservers.iter().flatten());
    append_missing(&mut dns.searches, custom.searches.iter().flatten());

    // An option replaces any earlier one of the same name, such as the default `ndots:5`.
    for option in custom.options.iter().flatten() {
        let Some(name) = option.name.as_deref() else { continue };
        dns.options.retain(|earlier| earlier.split(':').next() != Some(name));
        match option.value.as_deref() {
            None | Some("") => dns.options.push(name.to_owned()),
            Some(value) => dns.options.push(format!("{name}:{value}")),
        }
    }
    dns
}

/// Appends the entries that `list` does not have yet, in order.
fn append_missing<'a>(list: &mut Vec<String>, entries: impl Iterator<Item = &'a String>) {
    let mut seen: BTreeSet<String> = list.iter().cloned().collect();
    for entry in entries {
        if seen.insert(entry.clone()) {
            list.push(entry.clone());
        }
    }
}

/// Returns whether a pod's `dnsPolicy` asks for the cluster's DNS server.
pub(crate) fn is_cluster_first(pod: &Pod) -> bool {
    match spec_of(pod).dns_policy.as_deref() {
        Some("None" | "Default") => false,
        Some("ClusterFirstWithHostNet") => true,
        _ => !host_network(pod),
    }
}

fn cluster_dns(pod: &Pod, config: &Config, host: &DnsConfig) -> DnsConfig {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let cluster = &config.cluster_domain;

    let mut searches = if cluster.is_empty() {
        Vec::new()
    } else {
        vec![format!("{namespace}.svc.{cluster}"), format!("svc.{cluster}"), cluster.clone()]
    };
    append_missing(&mut searches, host.searches.iter().filter(|domain| *domain != "."));

    DnsConfig {
        servers: config.cluster_dns.iter().map(IpAddr::to_string).collect(),
        searches,
        options: vec!["ndots:5".to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolv_conf_has_no_empty_or_repeated_entries() {
        let spec =
            serde_json::json!({"containers": [], "dnsConfig": {"options": [{"name": "edns0", "value": ""}]}});
        let pod = Pod { spec: serde_json::from_value(spec).unwrap(), ..Pod::default() };
        let config = Config {
            cluster_dns: vec![[10, 0, 0, 10].into()],
            cluster_domain: String::new(),
            ..Config::default()
        };
        let host = DnsConfig { searches: vec!["corp".to_owned(); 2], ..DnsConfig::default() };

        let dns = pod_dns(&pod, &config, &host);
        assert_eq!(dns.searches, ["corp"]);
        assert_eq!(dns.options, ["ndots:5", "edns0"]);
    }

    #[test]
    fn dns_limits_shorten_servers_and_searches() {
        let list = |count: usize, len: usize| vec!["a".repeat(len); count];
        for (servers, searches, expected) in [
            (3, list(32, 10), (3, 32, 0)),
            (4, list(33, 10), (3, 32, 2)),
            (1, list(9, 250), (1, 8, 1)),
            (1, list(1, 254), (1, 0, 1)),
        ] {
            let mut dns = DnsConfig { servers: list(servers, 1), searches, options: Vec::new() };
            let warnings = apply_limits(&mut dns).len();
            assert_eq!((dns.servers.len(), dns.searches.len(), warnings), expected);
        }
    }
}
