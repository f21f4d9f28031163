//! Between the seam's values and CNI's. Pure.

use cni_client::{AddResult, Address, Attachment, NetworkList};
use ipnet::IpNet;
use kube_api_values::quantity::Quantity;
use serde_json::{Map, Value, json};

use crate::seam::{NetworkStatus, PodNetwork, PortMapping, Protocol};
use crate::{Error, Result};

pub(super) const PROTOCOLS: [(Protocol, &str); 3] =
    [(Protocol::Tcp, "tcp"), (Protocol::Udp, "udp"), (Protocol::Sctp, "sctp")];
/// Upstream's bounds of a bandwidth annotation, in bits per second.
const RATES: std::ops::RangeInclusive<u64> = 1_000..=1_000_000_000_000_000;
/// A burst holds at least one offloaded packet, in bits.
const LEAST_BURST: u64 = 8 << 16;

/// What identifies a sandbox's attachment.
pub(super) fn bare(pod: &PodNetwork) -> Attachment {
    Attachment::new(&*pod.sandbox.0, &pod.netns, &*pod.interface)
}

/// The parameters of an `ADD`.
pub(super) fn attachment(pod: &PodNetwork, ranges: &[IpNet], network: &NetworkList) -> Result<Attachment> {
    let args = [
        ("IgnoreUnknown", "1"),
        ("K8S_POD_NAMESPACE", &pod.pod.namespace),
        ("K8S_POD_NAME", &pod.pod.name),
        ("K8S_POD_INFRA_CONTAINER_ID", &pod.sandbox.0),
        ("K8S_POD_UID", &pod.pod.uid),
    ];
    let capabilities = [
        ("portMappings", pod.port_mappings.iter().map(port_mapping).collect()),
        ("bandwidth", bandwidth(pod)?.into()),
        ("ipRanges", ranges.iter().map(|range| json!([{"subnet": range.trunc()}])).collect()),
        ("io.kubernetes.cri.pod-annotations", json!(pod.annotations)),
    ];
    let is_wanted = |(name, value): &(&str, Value)| {
        network.has_capability(name) && *value != json!([]) && *value != json!({})
    };
    Ok(Attachment {
        args: args.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        capability_args: capabilities
            .into_iter()
            .filter(is_wanted)
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
        ..bare(pod)
    })
}

fn port_mapping(port: &PortMapping) -> Value {
    let protocol = PROTOCOLS.iter().find(|(protocol, _)| *protocol == port.protocol).map(|(_, name)| name);
    let host_ip = port.host_ip.map(|ip| ip.to_string()).unwrap_or_default();
    json!({"hostPort": port.host_port, "containerPort": port.container_port, "protocol": protocol, "hostIP": host_ip})
}

/// The burst is one second of traffic. containerd's, 512 MiB at any rate, leaves most transfers unlimited.
fn bandwidth(pod: &PodNetwork) -> Result<Map<String, Value>> {
    let mut limits = Map::new();
    for (direction, given) in [("ingress", pod.bandwidth.ingress), ("egress", pod.bandwidth.egress)] {
        let key = format!("kubernetes.io/{direction}-bandwidth");
        let annotated = pod.annotations.get(&key).map(|text| rate(&key, text));
        if let Some(rate) = given.map(Ok).or(annotated).transpose()? {
            limits.insert(format!("{direction}Rate"), rate.into());
            limits.insert(
                format!("{direction}Burst"),
                rate.clamp(LEAST_BURST, i32::MAX.unsigned_abs().into()).into(),
            );
        }
    }
    Ok(limits)
}

fn rate(key: &str, text: &str) -> Result<u64> {
    let rate = text.parse::<Quantity>().ok().and_then(|quantity| u64::try_from(quantity.value()).ok());
    rate.filter(|rate| RATES.contains(rate)).ok_or_else(|| {
        Error::Invalid(format!("annotation {key}: {text:?} is not a quantity between 1k and 1P"))
    })
}

/// The pod's addresses: the first of each IP family on its interface, in the order of the node's `ranges`, else IPv4 first.
pub(super) fn status(result: &AddResult, interface: &str, ranges: &[IpNet]) -> Result<NetworkStatus> {
    let is_pods = |link: &cni_client::Interface| link.name == interface && !link.sandbox.is_empty();
    let is_on_it = |ip: &&Address| {
        ip.interface.and_then(|index| result.interfaces.get(index)).is_none_or(|link| link.name == interface)
    };
    let six_first = ranges.first().is_some_and(|range| range.addr().is_ipv6());
    let first = |six| result.ips.iter().filter(is_on_it).find(|ip| ip.address.addr().is_ipv6() == six);
    let ips: Vec<&Address> = [six_first, !six_first].into_iter().filter_map(first).collect();
    let primary = ips
        .first()
        .ok_or_else(|| Error::Failed(format!("the CNI result has no IP address for {interface}")))?;
    // A bridge is listed before the veth's host end.
    let host_end = result.interfaces.iter().take_while(|link| !is_pods(link)).last();
    Ok(NetworkStatus {
        ips: ips.iter().map(|ip| ip.address).collect(),
        gateway: primary.gateway,
        mac: result
            .interfaces
            .iter()
            .find(|link| is_pods(link))
            .map(|link| link.mac.clone())
            .unwrap_or_default(),
        host_interface: host_end
            .filter(|link| link.sandbox.is_empty())
            .map(|link| link.name.clone())
            .unwrap_or_default(),
    })
}

pub(super) fn error(error: cni_client::Error) -> Error {
    Error::Failed(describe(&error))
}

/// The text of a CNI error, with its cause.
pub(super) fn describe(error: &cni_client::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(annotation: &str) -> Result<Value> {
        let annotations = [("kubernetes.io/egress-bandwidth".to_owned(), annotation.to_owned())].into();
        bandwidth(&PodNetwork { annotations, ..PodNetwork::default() }).map(Value::Object)
    }

    #[test]
    fn bandwidth_annotations_are_quantities_within_bounds() {
        assert_eq!(limits("10M").unwrap(), json!({"egressRate": 10_000_000, "egressBurst": 10_000_000}));
        assert_eq!(limits("1k").unwrap()["egressBurst"], LEAST_BURST);
        for wrong in ["", "fast", "-1M", "999", "2P"] {
            assert!(limits(wrong).unwrap_err().to_string().contains("egress-bandwidth"), "{wrong}");
        }
    }

    #[test]
    fn a_pod_has_one_address_of_each_family_in_the_nodes_order() {
        let ip = |address: &str, interface: usize| json!({"address": address, "interface": interface});
        let result = json!({
            "interfaces": [{"name": "cni0"}, {"name": "veth1"}, {"name": "eth0", "sandbox": "/ns", "mac": "m"}, {"name": "ifb"}],
            "ips": [ip("10.0.0.1/24", 0), ip("fd00::2/64", 2), ip("10.0.0.2/24", 2), ip("10.0.0.3/24", 2)]});
        let result = serde_json::from_value(result).unwrap();
        let check = |ranges: &[IpNet], expected: &str| {
            let status = status(&result, "eth0", ranges).unwrap();
            assert_eq!(format!("{:?} {} {}", status.ips, status.mac, status.host_interface), expected);
        };
        check(&[], "[10.0.0.2/24, fd00::2/64] m veth1");
        check(&["fd00::/64".parse().unwrap()], "[fd00::2/64, 10.0.0.2/24] m veth1");
        assert!(status(&AddResult::default(), "eth0", &[]).is_err());
    }
}
