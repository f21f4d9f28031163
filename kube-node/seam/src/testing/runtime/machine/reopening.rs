//! Checks that a new instance of the runtime takes over the pods of an earlier one.

use std::time::Duration;

use super::MachineHarness;
use crate::ContainerState;
use crate::testing::rule::{Call, WAIT_TIMEOUT};
use crate::testing::runtime::harness::{KILLED_EXIT_CODE, RuntimeHarness};

/// A data directory records the name, and refuses a runtime with another one.
pub(super) async fn keeps_name(machine: &MachineHarness) {
    let earlier = machine.with_instance(async |harness| runtime_name(harness).await).await;
    let later = machine.with_instance(async |harness| runtime_name(harness).await).await;
    assert_eq!(later, earlier, "every instance has the same name");
}

pub(super) async fn lists_pods_unchanged(machine: &MachineHarness) {
    let start = machine.with_node(async |harness| {
        let pod = harness.run_pod("kept").await;
        let running = pod.run_until_up("running", &harness.polite).await;
        let exited = pod.run("exited", &harness.exits).await;

        let containers = [pod.container(&running).await, pod.wait_for_exit(&exited).await];
        (pod.status().await.expect("a new sandbox is listed"), containers)
    });
    let (sandbox, containers) = start.await;

    let check = machine.with_node(async |harness| {
        let pod = harness.adopt_pod("kept", sandbox.id.clone()).await;
        assert_eq!(pod.status().await, Some(sandbox), "a sandbox outlives the instance");
        for container in containers {
            assert_eq!(pod.container(&container.id).await, container, "a container outlives the instance");
        }
        pod.remove().await;
    });
    check.await;
}

pub(super) async fn stops_containers_gracefully(machine: &MachineHarness) {
    let start = machine.with_node(async |harness| {
        let pod = harness.run_pod("stopped").await;
        let polite = pod.run_until_up("polite", &harness.polite).await;
        (pod.id, polite)
    });
    let (sandbox, polite) = start.await;

    let check = machine.with_node(async move |harness| {
        let pod = harness.adopt_pod("stopped", sandbox).await;
        harness.stop_container(&polite, WAIT_TIMEOUT / 2).await;

        let status = pod.container(&polite).await;
        assert_eq!(
            (status.state, status.exit_code),
            (ContainerState::Exited, 0),
            "a new instance sees the exit"
        );
        pod.remove().await;
    });
    check.await;
}

/// Makes the calls of a machine's `clean`, whose instance gets no pod CIDRs.
pub(super) async fn removes_pods(machine: &MachineHarness) {
    let start = machine.with_node(async |harness| {
        let pod = harness.run_pod("cleaned").await;
        let container = pod.run_until_up("c", &harness.deaf).await;
        (pod.id, container)
    });
    let (sandbox, container) = start.await;

    let clean = machine.with_instance(async move |harness| {
        let pod = harness.adopt_pod("cleaned", sandbox).await;
        harness.stop_container(&container, Duration::ZERO).await;
        let status = pod.container(&container).await;
        assert_eq!(
            (status.state, status.exit_code),
            (ContainerState::Exited, KILLED_EXIT_CODE),
            "a new instance kills a container"
        );

        harness.remove_container(&container).await;
        harness.stop_sandbox(&pod.id).await;
        pod.remove().await;
    });
    clean.await;

    machine.with_instance(async |harness| harness.assert_empty().await).await;
}

async fn runtime_name(harness: &RuntimeHarness) -> String {
    harness.runtime.info().succeeds("`info` succeeds").await.name
}
