//! Pure conversions between the pod network types and CNI's.

use cni_client::{AddResult, Address, Attachment, NetworkList};
use ipnet::IpNet;
use kube_api_values::quantity::Quantity;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::seam::{NetworkStatus, PodNetwork, PortMapping, Protocol};
use crate::{Error, Result};

pub(super) const PROTOCOLS: [(Protocol, &str); 3] =
    [(Protocol::Tcp, "tcp"), (Protocol::Udp, "udp"), (Protocol::Sctp, "sctp")];
/// The valid range of a bandwidth annotation, in bits per second, as in upstream Kubernetes.
const VALID_RATES: std::ops::RangeInclusive<u64> = 1_000..=1_000_000_000_000_000;
/// The minimum burst, in bits: large enough for one 64 KiB offloaded packet.
const MIN_BURST: u64 = 8 << 16;
/// The maximum burst, in bits.
const MAX_BURST: u64 = i32::MAX as u64;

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

    let mut capability_args = capability_args(pod, ranges)?;
    capability_args.retain(|name, _| network.has_capability(name));
    Ok(Attachment {
        args: args.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        capability_args,
        ..attachment_id(pod)
    })
}

/// Returns the argument of each capability for which the pod or the node has a setting.
fn capability_args(pod: &PodNetwork, ranges: &[IpNet]) -> Result<Map<String, Value>> {
    let mut args = Map::new();
    if !pod.port_mappings.is_empty() {
        let ports: Vec<_> = pod.port_mappings.iter().map(port_mapping).collect();
        args.insert("portMappings".to_owned(), json!(ports));
    }

    let limits = bandwidth(pod)?;
    if !limits.is_empty() {
        args.insert("bandwidth".to_owned(), limits.into());
    }

    if !ranges.is_empty() {
        // A pod gets one address of each range set, so every CIDR is a set of its own.
        let range_sets: Vec<_> = ranges.iter().map(|range| [CniRange { subnet: range.trunc() }]).collect();
        args.insert("ipRanges".to_owned(), json!(range_sets));
    }
    if !pod.annotations.is_empty() {
        args.insert("io.kubernetes.cri.pod-annotations".to_owned(), json!(pod.annotations));
    }
    Ok(args)
}

/// A range in the `ipRanges` capability.
#[derive(Serialize)]
struct CniRange {
    subnet: IpNet,
}

/// An entry of the `portMappings` capability.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CniPortMapping {
    host_port: u16,
    container_port: u16,
    protocol: Option<&'static str>,
    /// Empty for all addresses.
    #[serde(rename = "hostIP")]
    host_ip: String,
}

fn port_mapping(port: &PortMapping) -> CniPortMapping {
    CniPortMapping {
        host_port: port.host_port,
        container_port: port.container_port,
        protocol: PROTOCOLS.iter().find(|(protocol, _)| *protocol == port.protocol).map(|(_, name)| *name),
        host_ip: port.host_ip.map_or_default(|ip| ip.to_string()),
    }
}

/// Builds the `bandwidth` capability. The burst is one second of traffic, because containerd's fixed 512 MiB
/// leaves most transfers unlimited.
fn bandwidth(pod: &PodNetwork) -> Result<Map<String, Value>> {
    let mut limits = Map::new();
    if let Some(rate) = rate_limit(pod, pod.bandwidth.ingress, "kubernetes.io/ingress-bandwidth")? {
        limits.insert("ingressRate".to_owned(), rate.into());
        limits.insert("ingressBurst".to_owned(), rate.clamp(MIN_BURST, MAX_BURST).into());
    }
    if let Some(rate) = rate_limit(pod, pod.bandwidth.egress, "kubernetes.io/egress-bandwidth")? {
        limits.insert("egressRate".to_owned(), rate.into());
        limits.insert("egressBurst".to_owned(), rate.clamp(MIN_BURST, MAX_BURST).into());
    }
    Ok(limits)
}

/// Returns the `explicit` rate if there is one, and otherwise the rate in the pod's `annotation`.
fn rate_limit(pod: &PodNetwork, explicit: Option<u64>, annotation: &str) -> Result<Option<u64>> {
    if explicit.is_some() {
        return Ok(explicit);
    }
    let Some(text) = pod.annotations.get(annotation) else { return Ok(None) };

    if let Ok(quantity) = text.parse::<Quantity>()
        && let Ok(rate) = u64::try_from(quantity.value())
        && VALID_RATES.contains(&rate)
    {
        return Ok(Some(rate));
    }
    Err(Error::Invalid(format!("annotation {annotation}: {text:?} is not a quantity between 1k and 1P")))
}

/// Converts an `ADD` result to the pod's network status. Takes the first IP of each family on the pod's
/// interface, in the family order of the node's pod CIDRs, or else IPv4 first.
pub(super) fn network_status(result: &AddResult, interface: &str, ranges: &[IpNet]) -> Result<NetworkStatus> {
    let ipv4 = addresses_on(result, interface).find(|ip| ip.address.addr().is_ipv4());
    let ipv6 = addresses_on(result, interface).find(|ip| ip.address.addr().is_ipv6());
    let is_ipv6_primary = ranges.first().is_some_and(|range| range.addr().is_ipv6());
    let by_family = if is_ipv6_primary { [ipv6, ipv4] } else { [ipv4, ipv6] };
    let ips: Vec<&Address> = by_family.into_iter().flatten().collect();
    let Some(primary) = ips.first() else {
        return Err(Error::Failed(format!("the CNI result has no IP address for {interface}")));
    };

    let pod_end = result.interfaces.iter().find(|link| is_pod_interface(link, interface));
    // Take the last interface before the pod's, since a bridge is listed before the host end of the veth pair.
    let preceding = result.interfaces.iter().take_while(|link| !is_pod_interface(link, interface)).last();
    let host_end = preceding.filter(|link| link.sandbox.is_empty());

    Ok(NetworkStatus {
        ips: ips.iter().map(|ip| ip.address).collect(),
        gateway: primary.gateway,
        mac: pod_end.map_or_default(|link| link.mac.clone()),
        host_interface: host_end.map_or_default(|link| link.name.clone()),
    })
}

/// Returns the addresses that are on `interface`, or for which the result names no interface.
fn addresses_on<'a>(result: &'a AddResult, interface: &str) -> impl Iterator<Item = &'a Address> {
    result.ips.iter().filter(move |ip| {
        let link = ip.interface.and_then(|index| result.interfaces.get(index));
        link.is_none_or(|link| link.name == interface)
    })
}

fn is_pod_interface(link: &cni_client::Interface, name: &str) -> bool {
    link.name == name && !link.sandbox.is_empty()
}

/// Converts a CNI error to the kubelet's error type.
pub(super) fn error(error: cni_client::Error) -> Error {
    Error::Failed(describe(&error))
}

/// Formats a CNI error together with its cause.
pub(super) fn describe(error: &cni_client::Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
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
