use super::*;

fn address(text: &str, interface: &str) -> Network {
    Network::Address(text.parse().unwrap(), interface.to_owned())
}

#[test]
fn cidr_overlap_is_detected_in_both_directions() {
    let host = HostNetwork::new([
        address("10.99.0.1/24", "eth0"),
        Network::Route("172.16.0.0/12".parse().unwrap(), Some("10.99.0.254".parse().unwrap())),
        Network::Resolver("10.244.7.7".parse().unwrap()),
    ]);
    for (range, expected) in [
        ("10.96.0.0/12", "address 10.99.0.1/24 on eth0"),
        ("10.99.0.128/25", "address 10.99.0.1/24 on eth0"),
        ("172.20.0.0/16", "route to 172.16.0.0/12 via 10.99.0.254"),
        ("10.244.0.0/16", "DNS server 10.244.7.7"),
        ("10.96.0.0/16", ""),
        ("fd00::/64", ""),
    ] {
        let found = host.overlap(range.parse().unwrap()).map(ToString::to_string);
        assert_eq!(found.unwrap_or_default(), expected, "{range}");
    }
}

#[test]
fn container_bridge_is_not_chosen_as_node_ip() {
    let local = [address("172.17.0.1/16", "docker0"), address("fd00::1/64", "eth0")];
    assert_eq!(HostNetwork::new(local.clone()).first_address(), None);
    let host = HostNetwork::new(local.into_iter().chain([address("192.0.2.2/24", "eth0")]));
    assert_eq!(host.first_address(), Some(Ipv4Addr::new(192, 0, 2, 2)));
    assert!(host.has("172.17.0.1".parse().unwrap()) && !host.has("192.0.2.3".parse().unwrap()));
}
