//! Runs the conformance suites against the in-memory fakes.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

use std::sync::Arc;
use std::time::Duration;

use kube_node::Clock;
use kube_node::runtime::fake::{Command, FakeRuntime, Script};
use kube_node::seam::{ContainerConfig, ExecOutput, Runtime, SandboxConfig};
use kube_node::testing::{
    FakeNetwork, FakeStorage, NetworkHarness, RuntimeHarness, StorageHarness, Workload, image_suite,
    network_suite, runtime_suite, storage_suite,
};

/// Returns a fake runtime and a workload constructor. The fake selects a container's behaviour by image name,
/// whereas real runtimes use the command.
async fn scripted_runtime() -> (FakeRuntime, impl Fn(&str) -> Workload) {
    let runtime = FakeRuntime::new(Clock::system(), vec!["10.1.0.0/24".parse().unwrap()]);
    let output = ExecOutput { stdout: b"out\n".to_vec(), stderr: b"err\n".to_vec(), exit_code: 5 };
    let lasts = Command { takes: Duration::from_secs(1000), ..Command::default() };
    let commands = [
        (vec!["fails".to_owned()], Command { output, ..Command::default() }),
        (vec!["lasts".to_owned()], lasts),
    ];
    let up = Script { logs: vec!["up".into()], commands: commands.into(), ..Script::default() };
    let hour = Duration::from_secs(3600);
    let scripts = [
        ("deaf", Script { stop_takes: hour, ..up.clone() }),
        ("exits", Script { run_for: Some(Duration::ZERO), exit_code: 3, ..up.clone() }),
        ("echoes", Script { logs: Vec::new(), ..up.clone() }),
        ("broken", Script { start_error: Some("no such file".into()), ..up.clone() }),
        ("polite", up),
    ];
    for (name, script) in scripts {
        runtime.images().pull(name, None).await.unwrap();
        runtime.script(name, script);
    }
    (runtime, |image: &str| Workload { image: image.into(), command: Vec::new() })
}

pub(crate) async fn harness(logs: &std::path::Path) -> RuntimeHarness {
    let (runtime, workload) = scripted_runtime().await;
    RuntimeHarness {
        runtime: Arc::new(runtime),
        logs: logs.to_owned(),
        cgroup_parent: String::new(),
        polite: workload("polite"),
        deaf: workload("deaf"),
        exits: workload("exits"),
        echoes: workload("echoes"),
        broken: workload("broken"),
        cat: vec!["cat".into()],
        fails: vec!["fails".into()],
        lasts: vec!["lasts".into()],
        ends_input: true,
    }
}

#[tokio::test(start_paused = true)]
async fn fake_runtime_passes_conformance_suite() {
    let logs = tempfile::tempdir().unwrap();
    runtime_suite(&harness(logs.path()).await).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "\ncheck streams::a_command_has_a_deadline failed")]
async fn runtime_suite_continues_after_failure() {
    let logs = tempfile::tempdir().unwrap();
    let harness = harness(logs.path()).await;
    let broken = RuntimeHarness { deaf: harness.polite.clone(), lasts: harness.cat.clone(), ..harness };
    runtime_suite(&broken).await;
}

#[tokio::test(start_paused = true)]
async fn exec_sync_truncates_output() {
    let (fake, _) = scripted_runtime().await;
    let exec = ExecOutput { stdout: vec![0; 20 << 10], ..ExecOutput::default() };
    fake.script("polite", Script { exec, ..Script::default() });

    let runtime: &dyn Runtime = &fake;
    let pod = SandboxConfig::default();
    let sandbox = runtime.run_sandbox(&pod).await.unwrap();
    let config = ContainerConfig { user_image: "polite".into(), ..ContainerConfig::default() };
    let id = runtime.create_container(&sandbox, &config, &pod).await.unwrap();
    runtime.start_container(&id).await.unwrap();

    let output = runtime.exec_sync(&id, &["print".to_owned()], Duration::from_secs(1)).await.unwrap();
    assert_eq!(output.stdout.len(), ExecOutput::LIMIT);
}

#[tokio::test]
async fn fake_image_service_passes_conformance_suite() {
    let (runtime, _) = scripted_runtime().await;
    let absent = Script { pull_error: Some("no such registry".into()), ..Script::default() };
    runtime.script(kube_node::testing::ABSENT_IMAGE, absent);
    image_suite(&*runtime.images(), "docker.io/library/polite:latest").await;
}

#[tokio::test]
async fn fake_network_passes_conformance_suite() {
    network_suite(&NetworkHarness::new(Arc::new(FakeNetwork::default()), ["/netns/a", "/netns/b"])).await;
}

#[tokio::test]
async fn fake_storage_passes_conformance_suite() {
    let scratch = tempfile::tempdir().unwrap();
    let storage = FakeStorage::new("fake.example.com", scratch.path().join("volumes"));
    storage_suite(&StorageHarness::new(Arc::new(storage), "data", scratch.path().join("node"))).await;
}
