//! Pure conversions between the pod network types and CNI's.

use cni_client::{AddResult, Address, Attachment, NetworkList};
use ipnet::IpNet;
use kube_api_values::quantity::Quantity;
use serde_json::{Map, Value, json};

use crate::seam::{NetworkStatus, PodNetwork, PortMapping, Protocol};
use crate::{Error, Result};

pub(super) const PROTOCOLS: [(Protocol, &str); 3] =
    [(Protocol::Tcp, "tcp"), (Protocol::Udp, "udp"), (Protocol::Sctp, "sctp")];
/// The valid range of a bandwidth annotation, in bits per second, as in upstream Kubernetes.
const VALID_RATES: std::ops::RangeInclusive<u64> = 1_000..=1_000_000_000_000_000;
/// The minimum burst, in bits: large enough for one 64 KiB offloaded packet.
const MIN_BURST: u64 = 8 << 16;

/// Returns a sandbox's attachment with only its identifying fields: container ID, network namespace and interface.
pub(super) fn attachment_id(pod: &PodNetwork) -> Attachment {
    Attachment::new(&*pod.sandbox.0, &pod.netns, &*pod.interface)
}

/// Builds the attachment for a CNI `ADD`, with its arguments and capabilities.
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
    let is_supported = |(name, value): &(&str, Value)| {
        network.has_capability(name) && *value != json!([]) && *value != json!({})
    };
    Ok(Attachment {
        args: args.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        capability_args: capabilities
            .into_iter()
            .filter(is_supported)
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
        ..attachment_id(pod)
    })
}

fn port_mapping(port: &PortMapping) -> Value {
    let protocol = PROTOCOLS.iter().find(|(protocol, _)| *protocol == port.protocol).map(|(_, name)| name);
    let host_ip = port.host_ip.map(|ip| ip.to_string()).unwrap_or_default();
    json!({"hostPort": port.host_port, "containerPort": port.container_port, "protocol": protocol, "hostIP": host_ip})
}

/// Builds the `bandwidth` capability. The burst is one second of traffic, because containerd's fixed 512 MiB
/// leaves most transfers unlimited.
fn bandwidth(pod: &PodNetwork) -> Result<Map<String, Value>> {
    let mut limits = Map::new();
    for (direction, given) in [("ingress", pod.bandwidth.ingress), ("egress", pod.bandwidth.egress)] {
        let key = format!("kubernetes.io/{direction}-bandwidth");
        let annotated = pod.annotations.get(&key).map(|text| parse_rate(&key, text));
        if let Some(rate) = given.map(Ok).or(annotated).transpose()? {
            limits.insert(format!("{direction}Rate"), rate.into());
            limits.insert(
                format!("{direction}Burst"),
                rate.clamp(MIN_BURST, i32::MAX.unsigned_abs().into()).into(),
            );
        }
    }
    Ok(limits)
}

fn parse_rate(key: &str, text: &str) -> Result<u64> {
    let rate = text.parse::<Quantity>().ok().and_then(|quantity| u64::try_from(quantity.value()).ok());
    rate.filter(|rate| VALID_RATES.contains(rate)).ok_or_else(|| {
        Error::Invalid(format!("annotation {key}: {text:?} is not a quantity between 1k and 1P"))
    })
}

/// Converts an `ADD` result to the pod's network status. Takes the first IP of each family on the pod's
/// interface, in the family order of the node's pod CIDRs, or else IPv4 first.
pub(super) fn network_status(result: &AddResult, interface: &str, ranges: &[IpNet]) -> Result<NetworkStatus> {
    let is_pod_interface = |link: &cni_client::Interface| link.name == interface && !link.sandbox.is_empty();
    let is_on_interface = |ip: &&Address| {
        ip.interface.and_then(|index| result.interfaces.get(index)).is_none_or(|link| link.name == interface)
    };
    let ipv6_first = ranges.first().is_some_and(|range| range.addr().is_ipv6());
    let first =
        |ipv6| result.ips.iter().filter(is_on_interface).find(|ip| ip.address.addr().is_ipv6() == ipv6);
    let ips: Vec<&Address> = [ipv6_first, !ipv6_first].into_iter().filter_map(first).collect();
    let primary = ips
        .first()
        .ok_or_else(|| Error::Failed(format!("the CNI result has no IP address for {interface}")))?;
    // Take the last interface before the pod's, since a bridge is listed before the host end of the veth pair.
    let host_end = result.interfaces.iter().take_while(|link| !is_pod_interface(link)).last();
    Ok(NetworkStatus {
        ips: ips.iter().map(|ip| ip.address).collect(),
        gateway: primary.gateway,
        mac: result
            .interfaces
            .iter()
            .find(|link| is_pod_interface(link))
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

/// Formats a CNI error together with its cause.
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
    fn bandwidth_annotation_must_be_quantity_within_bounds() {
        assert_eq!(limits("10M").unwrap(), json!({"egressRate": 10_000_000, "egressBurst": 10_000_000}));
        assert_eq!(limits("1k").unwrap()["egressBurst"], MIN_BURST);
        for invalid in ["", "fast", "-1M", "999", "2P"] {
            assert!(limits(invalid).unwrap_err().to_string().contains("egress-bandwidth"), "{invalid}");
        }
    }

    #[test]
    fn cni_result_yields_one_ip_per_family_in_node_order() {
        let ip = |address: &str, interface: usize| json!({"address": address, "interface": interface});
        let result = json!({
            "interfaces": [{"name": "cni0"}, {"name": "veth1"}, {"name": "eth0", "sandbox": "/ns", "mac": "m"}, {"name": "ifb"}],
            "ips": [ip("10.0.0.1/24", 0), ip("fd00::2/64", 2), ip("10.0.0.2/24", 2), ip("10.0.0.3/24", 2)]});
        let result = serde_json::from_value(result).unwrap();
        let check = |ranges: &[IpNet], expected: &str| {
            let status = network_status(&result, "eth0", ranges).unwrap();
            assert_eq!(format!("{:?} {} {}", status.ips, status.mac, status.host_interface), expected);
        };
        check(&[], "[10.0.0.2/24, fd00::2/64] m veth1");
        check(&["fd00::/64".parse().unwrap()], "[fd00::2/64, 10.0.0.2/24] m veth1");
        assert!(network_status(&AddResult::default(), "eth0", &[]).is_err());
    }
}
