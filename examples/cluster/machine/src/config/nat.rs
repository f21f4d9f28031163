//! Validates the options for nodes behind NAT.

use std::net::IpAddr;

use rustls::pki_types::DnsName;

use super::NodeConfig;

pub(crate) const WORKERS_ONLY: &str =
    "--node-tunnel is for workers, since a control plane node must be reachable: use --node-tunnel=false";

/// An invalid option for a node behind NAT.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NatError {
    #[error("{}", WORKERS_ONLY)]
    TunnelOnControlPlane,
    #[error("--node-tunnel needs a --kubelet-port other than 0")]
    TunnelWithoutKubeletPort,
    #[error("--node-tunnel needs a node name that is valid in a certificate, unlike {name}")]
    TunnelNodeName { name: String },
    #[error("--node-external-ip: {text:?} is not a routable IP address")]
    UnroutableIp { text: String },
    #[error("--node-external-ip: expected one address, or one for IPv4 and one for IPv6")]
    RepeatedIpFamily,
}

/// Rejects a tunnel that could not work.
pub(crate) fn check_tunnel(node: &NodeConfig, name: &str, is_worker: bool) -> Result<(), NatError> {
    if node.tunnel != Some(true) {
        return Ok(());
    }

    if !is_worker {
        return Err(NatError::TunnelOnControlPlane);
    }
    if node.kubelet_port == Some(0) {
        return Err(NatError::TunnelWithoutKubeletPort);
    }
    if DnsName::try_from(name).is_err() {
        return Err(NatError::TunnelNodeName { name: name.to_owned() });
    }
    Ok(())
}

/// Validates the external IPs, and rewrites them in canonical form. An empty string clears a saved list.
pub(super) fn normalize_external_ips(texts: &mut [String]) -> Result<(), NatError> {
    let mut seen = Vec::<IpAddr>::new();

    for text in texts.iter_mut().filter(|text| !text.is_empty()) {
        let ip = match text.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) if is_routable(&ip) => ip,
            _ => return Err(NatError::UnroutableIp { text: text.clone() }),
        };
        if seen.iter().any(|other| other.is_ipv4() == ip.is_ipv4()) {
            return Err(NatError::RepeatedIpFamily);
        }

        seen.push(ip);
        *text = ip.to_string();
    }
    Ok(())
}

fn is_routable(ip: &IpAddr) -> bool {
    let is_link_scoped = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_scoped || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_ips_are_routable_and_one_per_family() {
        for (given, expected) in [
            ("", Some("")),
            ("192.0.2.1,2001:DB8:0::1", Some("192.0.2.1,2001:db8::1")),
            ("192.0.2.1,192.0.2.2", None),
            ("::ffff:127.0.0.1", None),
            ("example.test", None),
        ] {
            let mut texts = Vec::from_iter(given.split(',').map(str::to_owned));
            let normalized = normalize_external_ips(&mut texts).map(|()| texts.join(","));
            assert_eq!(normalized.ok().as_deref(), expected, "{given}");
        }
    }

    #[test]
    fn tunnel_needs_a_worker_with_a_kubelet_port_and_a_dns_name() {
        let node = |port| NodeConfig { tunnel: Some(true), kubelet_port: Some(port), ..Default::default() };

        check_tunnel(&node(10250), "a", true).unwrap();
        assert_eq!(check_tunnel(&node(10250), "a", false).unwrap_err().to_string(), WORKERS_ONLY);
        assert!(check_tunnel(&node(0), "a", true).unwrap_err().to_string().contains("--kubelet-port"));
        assert!(check_tunnel(&node(10250), "192.0.2.1", true).unwrap_err().to_string().contains("node name"));
    }
}
