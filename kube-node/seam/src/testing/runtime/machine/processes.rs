//! Checks that containers are real processes, with an environment, mounts, a log and an exit code.

use std::fs;

use super::MachineHarness;
use crate::testing::rule::WAIT_TIMEOUT;
use crate::testing::runtime::harness::{RuntimeHarness, Workload};
use crate::{ContainerConfig, Mount};

pub(super) async fn get_environment(machine: &MachineHarness) {
    let shell = machine.shell.clone();
    let log = machine.with_node(async move |harness| {
        let envs = ["overridden", "two words"].map(|value| ("GREETING".to_owned(), value.to_owned()));
        let workload = harness.script(&shell, r#"echo "$GREETING""#);
        run_to_end(harness, &workload, |config| config.envs.extend(envs)).await
    });

    let log = log.await;
    assert!(log.contains(" stdout F two words\n"), "a container has the last value of a variable: {log}");
}

pub(super) async fn see_mounts(machine: &MachineHarness) {
    let shell = machine.shell.clone();
    let log = machine.with_node(async move |harness| {
        let host_path = harness.logs.join("volume");
        fs::create_dir_all(&host_path).unwrap();
        fs::write(host_path.join("file"), "mounted\n").unwrap();

        let container_path = "/conformance/volume".into();
        let mount = Mount { host_path, container_path, read_only: true, ..Mount::default() };
        let workload = harness.script(&shell, "cat /conformance/volume/file");
        run_to_end(harness, &workload, |config| config.mounts.push(mount)).await
    });

    let log = log.await;
    assert!(log.contains(" stdout F mounted\n"), "a container sees the files of a mount: {log}");
}

pub(super) async fn are_supervised_after_reopening(machine: &MachineHarness) {
    let shell = machine.shell.clone();
    let start = machine.with_node(async move |harness| {
        let script = "trap 'echo down; exit 3' TERM; echo up; while :; do sleep 0.05; done";
        let pod = harness.run_pod("logs").await;
        let container = pod.run_until_up("c", &harness.script(&shell, script)).await;
        (pod.id, container)
    });
    let (sandbox, container) = start.await;

    let check = machine.with_node(async move |harness| {
        let pod = harness.adopt_pod("logs", sandbox).await;
        harness.stop_container(&container, WAIT_TIMEOUT / 2).await;

        let status = pod.container(&container).await;
        assert_eq!(status.exit_code, 3, "a new instance learns the exit code");

        let log = fs::read_to_string(status.log_path).unwrap_or_default();
        assert!(log.contains(" stdout F down\n"), "output is logged after the instance has ended: {log}");
        pod.remove().await;
    });
    check.await;
}

/// Runs a container in a pod of its own, and returns its log.
async fn run_to_end(
    harness: &RuntimeHarness,
    workload: &Workload,
    change: impl FnOnce(&mut ContainerConfig),
) -> String {
    let pod = harness.run_pod("process").await;
    let mut config = pod.config("c", workload).await;
    change(&mut config);

    let id = pod.create_with(&config).await;
    harness.start_container(&id).await;
    let path = pod.wait_for_exit(&id).await.log_path;
    let log = fs::read_to_string(&path).unwrap_or_default();
    pod.remove().await;

    // The next check uses the same log path. The file may be missing if the container printed nothing.
    let _ = fs::remove_file(path);
    log
}
