use kube_node::internal::network::host::HostNetwork;
use kube_store::{MemoryStore, StoreExt};

use super::choice::{conflicts, refuse_overlap};
use super::*;

/// Builds a machine configuration from `--NAME CIDR[,CIDR]` flags.
fn machine(line: &str) -> MachineConfig {
    let mut machine = MachineConfig::new("/nonexistent");
    let words = Vec::from_iter(line.split_whitespace());
    for pair in words.chunks(2) {
        let name = &pair[0][2..];
        let values = Vec::from_iter(pair[1].split(',').map(|range| range.parse().unwrap()));
        match name {
            "service-cidr" => machine.ranges.services = values,
            "cluster-cidr" => machine.ranges.pods = values,
            _ => machine.ranges.load_balancers = Some(values[0]),
        }
    }
    machine
}

fn lan(address: &str) -> Network {
    Network::Address(address.parse().unwrap(), "eth0".into())
}

fn route(to: &str) -> Network {
    Network::Route(to.parse().unwrap(), Some("192.0.2.10".parse().unwrap()))
}

fn format_result(ranges: Result<PrimaryCidrs, impl ToString>) -> String {
    ranges.map_or_else(
        |error| error.to_string(),
        |ranges| ranges.into_values().map(|range| range.to_string()).join(" "),
    )
}

#[test]
fn new_cluster_cidrs_avoid_host_networks() {
    let resolver = Network::Resolver("10.244.0.53".parse().unwrap());
    for (line, network, expected) in [
        ("", lan("192.0.2.2/24"), "10.96.0.0/12 10.244.0.0/16 10.112.0.0/24"),
        ("", lan("10.99.0.1/24"), "10.42.0.0/16 10.244.0.0/16 10.112.0.0/24"),
        ("", resolver, "10.96.0.0/12 10.42.0.0/16 10.112.0.0/24"),
        ("", route("10.0.0.0/8"), "172.24.0.0/16 172.25.0.0/16 172.26.0.0/24"),
        ("--cluster-cidr 10.100.0.0/16", lan("192.0.2.2/24"), "10.42.0.0/16 10.100.0.0/16 10.112.0.0/24"),
        (
            "--service-cidr 10.96.0.0/12",
            lan("10.99.0.1/24"),
            "--service-cidr 10.96.0.0/12 overlaps this machine's address 10.99.0.1/24 on eth0",
        ),
        (
            "--service-cidr 10.0.0.0/8 --cluster-cidr 10.1.0.0/16",
            lan("192.0.2.2/24"),
            "--cluster-cidr 10.1.0.0/16 overlaps --service-cidr 10.0.0.0/8",
        ),
    ] {
        let actual =
            format_result(choice::choose(machine(line).ranges.primary(), &HostNetwork::new([network])));
        assert!(actual.starts_with(expected), "{line}: {actual}");
    }
}

#[test]
fn existing_cluster_keeps_its_cidrs() {
    let known = crate::config::cidrs::PerCidrKind {
        services: "10.43.0.0/16".parse().ok(),
        pods: "10.42.0.0/16".parse().ok(),
        load_balancers: "10.112.0.0/24".parse().ok(),
    };
    let stored = StoredCidrs { ranges: known, ..StoredCidrs::default() };
    for (line, expected) in [
        ("", "10.43.0.0/16 10.42.0.0/16 10.112.0.0/24"),
        (
            "--service-cidr 10.43.0.0/20 --load-balancer-cidr 10.7.0.0/24",
            "10.43.0.0/20 10.42.0.0/16 10.7.0.0/24",
        ),
        (
            "--service-cidr 10.96.0.0/12",
            "--service-cidr 10.96.0.0/12: this cluster's Services have addresses of 10.43.0.0/16",
        ),
    ] {
        let actual = format_result(choice::resolve_existing(machine(line).ranges.primary(), &stored));
        assert!(actual.starts_with(expected), "{line}: {actual}");
    }
}

#[tokio::test]
async fn cidrs_of_earlier_releases_are_read_from_store() {
    let store = MemoryStore::new();
    let kept = async |line| {
        let stored = StoredCidrs::read(&machine(""), Some(&store)).await.unwrap();
        stored.map(|stored| format_result(choice::resolve_existing(machine(line).ranges.primary(), &stored)))
    };
    assert_eq!(kept("").await, None);
    store.put("/registry/core/namespaces/default", "{}").await.unwrap();
    store
        .put("/registry/core/services/default/kubernetes", r#"{"spec":{"clusterIP":"10.43.0.1"}}"#)
        .await
        .unwrap();
    assert!(
        kept("")
            .await
            .unwrap()
            .ends_with("use 10.43.0.1, which is not in 10.96.0.0/12: name their range with --service-cidr")
    );
    assert!(kept("--service-cidr 10.43.0.0/16").await.unwrap().starts_with("10.43.0.0/16 "));
    let published = r#"{"metadata":{},"data":{"ClusterConfiguration":"networking: {podSubnet: 10.1.0.0/16, serviceSubnet: 10.43.0.0/16}"}}"#;
    store.put("/registry/core/configmaps/kube-system/kubeadm-config", published).await.unwrap();
    assert_eq!(kept("").await.unwrap(), "10.43.0.0/16 10.1.0.0/16 10.112.0.0/24");
}

#[test]
fn routes_into_cluster_are_not_cidr_overlaps() {
    let ranges = machine("").cidrs().primary();
    let server = "192.0.2.10".parse().ok();
    let routed = HostNetwork::new([route("10.112.0.0/24")]);
    assert_eq!((refuse_overlap(ranges, &routed, server), conflicts(ranges, &routed)), (Ok(()), Vec::new()));
    let inside = HostNetwork::new([lan("10.99.0.1/24")]);
    assert!(
        refuse_overlap(ranges, &inside, server)
            .unwrap_err()
            .to_string()
            .contains("address 10.99.0.1/24 on eth0")
    );
    assert_eq!(conflicts(ranges, &inside).len(), 1);
}

#[test]
fn ip_families_are_fixed_at_first_start() {
    let dual = machine("--cluster-cidr 10.1.0.0/16,fd00:1::/56 --service-cidr 10.2.0.0/16,fd00:2::/112");
    second::check_families(&dual).unwrap();
    for line in ["--cluster-cidr fd00:1::/56", "--service-cidr 10.2.0.0/16,fd00:2::/112"] {
        assert!(second::check_families(&machine(line)).is_err(), "{line}");
    }
    let ranges = dual.cidrs().secondary();
    let host = HostNetwork::new([lan("fd00:1::7/64")]);
    let refusal = second::refuse_overlap(ranges, dual.cidrs().load_balancers, &host).unwrap_err().to_string();
    assert!(refusal.starts_with("--cluster-cidr fd00:1::/56 overlaps this machine's address"), "{refusal}");
    let none = SecondaryCidrs::default();
    assert_eq!(second::resolve_existing(none, ranges), Ok(ranges));
    assert!(second::resolve_existing(ranges, none).unwrap_err().to_string().contains("single-stack"));
    assert!(
        second::resolve_existing(SecondaryCidrs { services: None, pods: "fd00:9::/56".parse().ok() }, ranges)
            .unwrap_err()
            .to_string()
            .contains("addresses of fd00:1::/56")
    );
}
