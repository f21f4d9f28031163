//! A smoke test at the first start: the demo app must respond to the host, and to one of its own pods through
//! the Service's DNS name.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::AttachParams;
use kube::{Api, Client};
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::reach;
use tokio::io::AsyncReadExt;

use super::{demo_app, summary};
use crate::config::RuntimeKind;
use crate::resolve::{ResolvedMachine, cluster_dns};
use crate::state::pki;

const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_STDERR_BYTES: u64 = 4096;

/// A failure of the command that runs in a demo pod.
#[derive(Debug, thiserror::Error)]
enum ExecError {
    #[error("timed out")]
    Timeout,
    #[error("no status")]
    NoStatus,
    #[error("no output")]
    NoStderr,
    #[error("{stderr}")]
    Failed { stderr: String },
}

/// Deploys and queries the demo app. A failure is only reported, so that the cluster stays up for debugging.
pub(super) async fn run(machine: &ResolvedMachine, admin: &Client, progress: &mut Progress) {
    if let Err(error) = check(machine, admin, progress).await {
        let reason = reach::explained(&*error);
        progress.say(&format!("  the self-check has failed: {reason}\n  try `cluster doctor`"));
    }
}

async fn check(machine: &ResolvedMachine, admin: &Client, progress: &mut Progress) -> Result<(), Failure> {
    let node = machine.node.local();
    if matches!(node.runtime, RuntimeKind::Cri(_) | RuntimeKind::Custom) {
        progress.say("  no demo: its image is made for the embedded runtime");
        return Ok(());
    }

    if machine.node.network().cni.is_on() {
        progress.say("  no demo: its pods would wait for the CNI configuration");
        return Ok(());
    }

    let address = demo_app::deploy(admin, &node.runtime).await?;
    progress.ready("demo", "Deployment and Service created");
    if node.runtime == RuntimeKind::Fake {
        progress.say("  the demo's containers are simulated: nothing answers at its address");
        return Ok(());
    }

    let pods =
        demo_app::poll_all_replicas(admin, &address, || progress.ready("demo", "first answer")).await?;
    progress.ready("demo", &format!("answers through http://{address}/ from {}", summary::list(&pods)));

    // The rest of the check uses `exec`, which needs the kubelet's API.
    if machine.node.kubelet.port == 0 {
        return Ok(());
    }

    let Some(pod) = pods.first() else { return Ok(()) };
    let url = match cluster_dns::address(node) {
        Some(_) => format!("http://{}.default.svc.{}/", demo_app::NAME, machine.node.dns.cluster_domain),
        None => format!("http://{address}/"),
    };

    let result = tokio::time::timeout(TIMEOUT, request_from_pod(machine, pod, &url)).await;
    result
        .unwrap_or_else(|_| Err(ExecError::Timeout.into()))
        .map_err(|error| format!("from the pod {pod}: {error}"))?;
    progress.ready("self-check", &format!("{pod} reaches {url}"));
    Ok(())
}

/// Requests `url` from inside a pod through `exec`, which also tests the connection from the API server to
/// the kubelet.
async fn request_from_pod(machine: &ResolvedMachine, pod: &str, url: &str) -> Result<(), Failure> {
    let server = format!("https://127.0.0.1:{}", machine.control_plane.endpoint.address.port());
    let client = pki::admin_client(&machine.node.local().data_dir, &server).await?;

    let streams = AttachParams::default().stdout(false);
    let mut process = Api::<Pod>::default_namespaced(client).exec(pod, ["get", url], &streams).await?;
    let status = process.take_status().ok_or(ExecError::NoStatus)?;
    let mut stderr = String::new();
    process.stderr().ok_or(ExecError::NoStderr)?.take(MAX_STDERR_BYTES).read_to_string(&mut stderr).await?;

    match status.await.and_then(|status| status.status).as_deref() {
        Some("Success") => Ok(()),
        _ => Err(ExecError::Failed { stderr: stderr.trim().to_owned() }.into()),
    }
}
