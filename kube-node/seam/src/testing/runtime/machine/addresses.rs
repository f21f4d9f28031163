//! Checks of how a runtime allocates and releases pod IPs.

use std::net::IpAddr;

use super::MachineHarness;
use crate::NamespaceMode;
use crate::testing::network::{MORE_THAN_SMALL_RANGE, small_range};
use crate::testing::rule::Call;
use crate::testing::runtime::harness::TestPod;

pub(super) async fn are_valid_for_endpoints(machine: &MachineHarness) {
    let ips = ips_of_new_pod(machine).await;

    assert!(!ips.is_empty(), "a ready sandbox has an address");
    for ip in ips {
        assert!(is_valid_for_endpoint(ip), "an EndpointSlice rejects the loopback or special address {ip}");
    }
}

pub(super) async fn come_from_pod_cidrs(machine: &MachineHarness) {
    let ips = ips_of_new_pod(machine).await;
    let cidrs = &machine.pod_cidrs;

    let is_in_order = cidrs.iter().zip(&ips).all(|(cidr, ip)| cidr.contains(ip));
    assert!(is_in_order && ips.len() == cidrs.len(), "a pod has one address of each of {cidrs:?}: {ips:?}");
}

pub(super) async fn are_absent_with_host_network(machine: &MachineHarness) {
    let ips = machine.with_node(async |harness| {
        let mut config = harness.pod_config("host");
        config.hostname.clear();
        config.linux.namespaces.network = NamespaceMode::Node;

        let id = harness.runtime.run_sandbox(&config).succeeds("`run_sandbox` succeeds").await;
        remove_and_return_ips(TestPod { harness, id, config }).await
    });

    let ips = ips.await;
    assert!(ips.is_empty(), "a sandbox in the host's network has no address of its own: {ips:?}");
}

pub(super) async fn stay_reserved_after_reopening(machine: &MachineHarness) {
    let id = machine.with_node(async |harness| harness.run_pod("earlier").await.id).await;

    let check = machine.with_node(async |harness| {
        let earlier = harness.adopt_pod("earlier", id).await;
        let later = harness.run_pod("later").await;
        assert_ne!(earlier.id, later.id, "a new instance does not reuse the ID of a sandbox");

        let taken = remove_and_return_ips(earlier).await;
        let given = remove_and_return_ips(later).await;
        assert!(given.iter().all(|ip| !taken.contains(ip)), "a running pod keeps {taken:?} to itself");
    });
    check.await;
}

pub(super) async fn are_released(machine: &MachineHarness) {
    let cidrs: Vec<_> = machine.pod_cidrs.iter().copied().map(small_range).collect();
    let check = machine.with_instance(async move |harness| {
        harness.runtime.set_pod_cidrs(&cidrs).succeeds("`set_pod_cidrs` succeeds").await;

        // The kubelet keeps a finished pod's stopped sandbox for as long as the pod exists.
        for number in 0..MORE_THAN_SMALL_RANGE {
            let config = harness.pod_config(&format!("finished-{number}"));
            let id =
                harness.runtime.run_sandbox(&config).succeeds("`stop_sandbox` releases the addresses").await;
            harness.stop_sandbox(&id).await;
        }
        harness.remove_all().await;
    });
    check.await;
}

async fn ips_of_new_pod(machine: &MachineHarness) -> Vec<IpAddr> {
    machine.with_node(async |harness| remove_and_return_ips(harness.run_pod("address").await).await).await
}

async fn remove_and_return_ips(pod: TestPod<'_>) -> Vec<IpAddr> {
    let ips = pod.ips().await;
    pod.remove().await;
    ips
}

fn is_valid_for_endpoint(ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_local || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}
