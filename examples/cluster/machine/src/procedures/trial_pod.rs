//! Runs one pod in an embedded runtime of its own, for `cluster doctor`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::demo_image;
use kube_cluster_programs::node_role::pod_network;
use kube_node::runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
use kube_node::seam::{ContainerConfig, ContainerFilter, ContainerState, Runtime, SandboxConfig};

use super::clean::remove_pods;

const NAME: &str = "doctor";
const POD_CIDR: &str = "10.244.0.0/24";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the pod with its files below `dir`, and removes it. The process must have its own network namespace.
pub(super) async fn run(dir: &Path) -> Result<(), Failure> {
    let scratch = tempfile::Builder::new().prefix(".probe").tempdir_in(dir)?;
    let runtime = open_runtime(scratch.path()).await?;

    // The pod is removed even if it has failed, and its failure is then the error to report.
    let outcome = tokio::time::timeout(TIMEOUT, run_pod(&runtime, scratch.path())).await;
    let removed = remove_pods(Arc::new(runtime), None, Duration::ZERO).await;
    match outcome {
        Ok(Ok(())) => removed,
        Ok(Err(error)) => Err(error),
        Err(_elapsed) => Err("timed out".into()),
    }
}

async fn open_runtime(dir: &Path) -> Result<EmbeddedRuntime, Failure> {
    let cidrs = [POD_CIDR.parse()?];
    let mut config = EmbeddedConfig::new(dir.to_owned(), Arc::new(pod_network(dir, &cidrs, None)?));
    // `/proc/self/exe` is on a mount of the namespace that this process has left, which cannot be cloned.
    config.shim_program = std::env::current_exe()?;
    // The trial leaves nothing in the host's /run.
    config.netns_dir = None;

    let runtime = EmbeddedRuntime::open(config).await?;
    runtime.set_pod_cidrs(&cidrs).await?;
    demo_image::build(kube_node::internal::image_store(&runtime)).await?;
    Ok(runtime)
}

async fn run_pod(runtime: &EmbeddedRuntime, dir: &Path) -> Result<(), Failure> {
    let mut pod = SandboxConfig { hostname: NAME.into(), log_dir: dir.into(), ..SandboxConfig::default() };
    // A running kubelet would remove an unknown cgroup below `/kubepods`.
    pod.linux.cgroup_parent = format!("/kube-{NAME}-{}", std::process::id());

    let container = ContainerConfig {
        name: NAME.into(),
        image: demo_image::NAME.into(),
        command: vec!["/bin/date".into()],
        log_path: "output.log".into(),
        ..ContainerConfig::default()
    };

    let sandbox = runtime.run_sandbox(&pod).await?;
    let id = runtime.create_container(&sandbox, &container, &pod).await?;
    runtime.start_container(&id).await?;
    wait_for_success(runtime).await
}

async fn wait_for_success(runtime: &EmbeddedRuntime) -> Result<(), Failure> {
    let exited = ContainerFilter { state: Some(ContainerState::Exited), ..ContainerFilter::default() };
    loop {
        match runtime.containers(&exited).await?.pop() {
            None => tokio::time::sleep(Duration::from_millis(10)).await,
            Some(status) if status.exit_code == 0 => return Ok(()),
            Some(status) => {
                let output = std::fs::read_to_string(&status.log_path).unwrap_or(status.message);
                return Err(format!("exit code {}: {}", status.exit_code, output.trim()).into());
            }
        }
    }
}
