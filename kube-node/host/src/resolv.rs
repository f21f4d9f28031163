//! The machine's `resolv.conf`, read anew whenever it is needed: DHCP clients and VPNs rewrite it.

use std::net::IpAddr;
use std::path::Path;

use kube_node_seam::DnsConfig;

const DEFAULT: &str = "/etc/resolv.conf";
/// Where systemd-resolved and NetworkManager list the servers behind their stub on the loopback.
const BEHIND_STUBS: [&str; 2] =
    ["/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf"];

/// What a file says; nothing if it is missing.
pub fn read(file: &Path) -> DnsConfig {
    parse_resolv_conf(&String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()))
}

/// What a pod with a network namespace of its own can use of `file`. A stub on the machine's loopback is out of its reach: it gets the servers
/// behind the stub or, where these are unknown, `cluster_dns`, which asks the stub for it.
pub fn for_pods(file: &Path, cluster_dns: &[IpAddr]) -> DnsConfig {
    let behind = BEHIND_STUBS.iter().filter(|_| file == Path::new(DEFAULT));
    without_stub(read(file), behind.map(|file| read(Path::new(file))), cluster_dns)
}

fn without_stub(
    own: DnsConfig,
    behind: impl Iterator<Item = DnsConfig>,
    cluster_dns: &[IpAddr],
) -> DnsConfig {
    if !own.servers.iter().any(|server| is_loopback(server)) {
        return own;
    }
    let remote = |dns: DnsConfig| dns.servers.into_iter().filter(|server| !is_loopback(server)).collect();
    let mut choices = [own.clone()].into_iter().chain(behind).map(remote);
    let servers = choices.find(|servers: &Vec<String>| !servers.is_empty());
    let servers = servers.or_else(|| Some(cluster_dns.iter().map(IpAddr::to_string).collect()));
    DnsConfig { servers: servers.filter(|servers| !servers.is_empty()).unwrap_or(own.servers), ..own }
}

/// Every DNS server beyond this machine that it asks.
pub fn remote_servers() -> Vec<IpAddr> {
    let servers = [DEFAULT].iter().chain(&BEHIND_STUBS).flat_map(|file| read(Path::new(file)).servers);
    servers.filter_map(|server| server.parse().ok()).filter(|server: &IpAddr| !server.is_loopback()).collect()
}

fn is_loopback(server: &str) -> bool {
    server.parse().is_ok_and(|server: IpAddr| server.is_loopback())
}

/// What a resolv.conf says.
pub(crate) fn parse_resolv_conf(text: &str) -> DnsConfig {
    let mut dns = DnsConfig::default();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let kind = words.next().unwrap_or_default();
        let rest = words.map(str::to_owned);
        match kind {
            "nameserver" => dns.servers.extend(rest.take(1)),
            "search" | "domain" => dns.searches = rest.collect(),
            "options" => dns.options = rest.collect(),
            _ => {}
        }
    }
    dns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_never_gets_the_stub_if_there_is_anything_else() {
        let stub = "nameserver 127.0.0.53\nsearch lan";
        for (own, behind, cluster_dns, expected) in [
            ("nameserver 192.0.2.1\nsearch lan", "nameserver 192.0.2.9", "10.96.0.10", "192.0.2.1"),
            (stub, "nameserver 192.0.2.9", "10.96.0.10", "192.0.2.9"),
            (stub, "", "10.96.0.10", "10.96.0.10"),
            (stub, "", "", "127.0.0.53"),
            ("nameserver ::1\nnameserver 192.0.2.1\nsearch lan", "nameserver 192.0.2.9", "", "192.0.2.1"),
        ] {
            let cluster_dns: Vec<IpAddr> = cluster_dns.parse().into_iter().collect();
            let dns =
                without_stub(parse_resolv_conf(own), [parse_resolv_conf(behind)].into_iter(), &cluster_dns);
            assert_eq!(
                (dns.servers.join(" "), dns.searches.join(" ")),
                (expected.into(), "lan".into()),
                "{own}"
            );
        }
    }
}
