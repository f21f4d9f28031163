//! The host's `resolv.conf`. It is reread on every use, because DHCP clients and VPNs rewrite it.

use std::net::IpAddr;
use std::path::Path;

use kube_node_seam::DnsConfig;

const DEFAULT_RESOLV_CONF: &str = "/etc/resolv.conf";
/// The files in which systemd-resolved and NetworkManager list the upstream nameservers of their loopback
/// stub resolvers.
const STUB_UPSTREAM_FILES: [&str; 2] =
    ["/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf"];

/// Reads a `resolv.conf` file. Returns an empty configuration if the file is missing.
pub fn read(file: &Path) -> DnsConfig {
    parse_resolv_conf(&String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()))
}

/// Returns the DNS configuration from `file` for a pod with its own network namespace. Such a pod cannot
/// reach a stub resolver on the host's loopback, so it gets the stub's upstream nameservers or, if those are
/// unknown, `cluster_dns`, which forwards to the stub.
pub fn for_pods(file: &Path, cluster_dns: &[IpAddr]) -> DnsConfig {
    // The stub's upstream files say nothing about a loopback nameserver in another file.
    let upstream_files: &[&str] =
        if file == Path::new(DEFAULT_RESOLV_CONF) { &STUB_UPSTREAM_FILES } else { &[] };
    let upstreams = upstream_files.iter().map(|file| read(Path::new(file)));
    without_stub(read(file), upstreams, cluster_dns)
}

/// Replaces the loopback nameservers of `host`, unless there is no alternative to them.
fn without_stub(
    host: DnsConfig,
    upstreams: impl Iterator<Item = DnsConfig>,
    cluster_dns: &[IpAddr],
) -> DnsConfig {
    if !host.servers.iter().any(|server| is_loopback(server)) {
        return host;
    }

    for candidate in std::iter::once(host.clone()).chain(upstreams) {
        let mut servers = candidate.servers;
        servers.retain(|server| !is_loopback(server));
        if !servers.is_empty() {
            return DnsConfig { servers, ..host };
        }
    }

    if cluster_dns.is_empty() {
        return host;
    }
    DnsConfig { servers: cluster_dns.iter().map(IpAddr::to_string).collect(), ..host }
}

/// Returns all non-loopback nameservers that the host uses.
pub fn remote_servers() -> Vec<IpAddr> {
    let servers = [DEFAULT_RESOLV_CONF]
        .iter()
        .chain(&STUB_UPSTREAM_FILES)
        .flat_map(|file| read(Path::new(file)).servers);
    servers.filter_map(|server| server.parse().ok()).filter(|server: &IpAddr| !server.is_loopback()).collect()
}

fn is_loopback(server: &str) -> bool {
    server.parse().is_ok_and(|server: IpAddr| server.is_loopback())
}

/// Parses the content of a `resolv.conf` file.
pub(crate) fn parse_resolv_conf(text: &str) -> DnsConfig {
    let mut dns = DnsConfig::default();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let keyword = words.next().unwrap_or_default();
        match keyword {
            "nameserver" if let Some(server) = words.next() => dns.servers.push(server.to_owned()),
            "search" | "domain" => dns.searches = words.filter_map(search_domain).collect(),
            "options" => {
                for option in words {
                    set_option(&mut dns.options, option);
                }
            }
            _ => {}
        }
    }
    dns
}

/// Removes a search domain's final dot. Returns `None` for the root domain, which breaks musl's resolver.
fn search_domain(name: &str) -> Option<String> {
    if name == "." {
        return None;
    }
    Some(name.trim_suffix('.').to_owned())
}

/// Adds an option such as `ndots:2`, which replaces an earlier one of the same name.
fn set_option(options: &mut Vec<String>, option: &str) {
    let name = option.split(':').next();
    options.retain(|earlier| earlier.split(':').next() != name);
    options.push(option.to_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolv_conf_options_accumulate_and_searches_lose_final_dot() {
        let dns = parse_resolv_conf("search lan. . a.b\noptions timeout:1 ndots:2\noptions timeout:3");
        assert_eq!(dns.searches, ["lan", "a.b"]);
        assert_eq!(dns.options, ["ndots:2", "timeout:3"]);
    }

    #[test]
    fn pod_dns_uses_loopback_stub_only_as_last_resort() {
        let stub = "nameserver 127.0.0.53\nsearch lan";
        for (own, upstreams, cluster_dns, expected) in [
            ("nameserver 192.0.2.1\nsearch lan", "nameserver 192.0.2.9", "10.96.0.10", "192.0.2.1"),
            (stub, "nameserver 192.0.2.9", "10.96.0.10", "192.0.2.9"),
            (stub, "", "10.96.0.10", "10.96.0.10"),
            (stub, "", "", "127.0.0.53"),
            ("nameserver ::1\nnameserver 192.0.2.1\nsearch lan", "nameserver 192.0.2.9", "", "192.0.2.1"),
        ] {
            let cluster_dns: Vec<IpAddr> = cluster_dns.parse().into_iter().collect();
            let dns = without_stub(
                parse_resolv_conf(own),
                [parse_resolv_conf(upstreams)].into_iter(),
                &cluster_dns,
            );
            assert_eq!(
                (dns.servers.join(" "), dns.searches.join(" ")),
                (expected.into(), "lan".into()),
                "{own}"
            );
        }
    }
}
