//! Creates, stops and removes a pod's sandboxes.

use std::time::Duration;

use super::{PodSnapshot, claims};
use crate::{
    Error, PodFilesMode, Result,
    container::dns::is_cluster_first,
    node::network_error,
    pod::{
        config::check_hostname,
        isolation::check_pod,
        security::has_user_namespace,
        spec::{full_name, host_network, pod_ref},
    },
    seam::SandboxId,
    state::{events::Level, metrics::CounterMetric},
    worker::PodWorkerContext,
};

/// How long a new sandbox waits for the pod network before it is attempted anyway, and the failure reported.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(5);

const MISSING_CLUSTER_DNS_MESSAGE: &str = "kubelet does not have ClusterDNS IP configured and cannot create Pod \
    using \"ClusterFirst\" policy. Falling back to \"Default\" policy.";

/// Prepares the pod's ResourceClaims and creates its sandbox. `attempt` is 0 for the pod's first sandbox.
pub(super) async fn run_sandbox(snapshot: &PodSnapshot, attempt: u32) -> Result<()> {
    wait_for_network(snapshot).await;
    claims::prepare(snapshot).await?;

    if attempt > 0 {
        let message = "Pod sandbox changed, it will be killed and re-created.".to_owned();
        snapshot.context.events.pod(&snapshot.pod, None, Level::Normal, "SandboxChanged", message);
    }
    count_user_namespaced(snapshot, CounterMetric::UserNamespaced);
    warn_missing_cluster_dns(snapshot);

    if let Err(error) = create_sandbox(snapshot, attempt).await {
        count_user_namespaced(snapshot, CounterMetric::UserNamespacedErrors);
        warn_sandbox_failed(snapshot, &error).await;
        return Err(error);
    }
    Ok(())
}

pub(super) async fn stop_sandbox(snapshot: &PodSnapshot, id: &SandboxId) -> Result<()> {
    let context = &snapshot.context;
    context.metrics.instrument_operation("stop_podsandbox", context.runtime.stop_sandbox(id)).await
}

pub(super) async fn remove_sandbox(snapshot: &PodSnapshot, id: &SandboxId) -> Result<()> {
    let context = &snapshot.context;
    context.metrics.instrument_operation("remove_podsandbox", context.runtime.remove_sandbox(id)).await
}

/// Increments a counter if the pod has its own user namespace.
pub(super) fn count_user_namespaced(snapshot: &PodSnapshot, metric: CounterMetric) {
    if has_user_namespace(&snapshot.pod) {
        snapshot.context.metrics.increment(metric, None);
    }
}

/// Waits briefly for the pod network of a node that is not Ready. A starting kubelet may see its pods before its
/// pod CIDRs, which is no reason for a warning or a retry delay.
async fn wait_for_network(snapshot: &PodSnapshot) {
    let mut node_ready = snapshot.context.node_ready.clone();
    if host_network(&snapshot.pod) || *node_ready.borrow() {
        return;
    }
    if snapshot.context.runtime.info().await.is_ok_and(|info| !info.network_ready) {
        // After a timeout, the attempt to create the sandbox reports what is wrong.
        let _ = tokio::time::timeout(NETWORK_TIMEOUT, node_ready.wait_for(|is_ready| *is_ready)).await;
    }
}

async fn create_sandbox(snapshot: &PodSnapshot, attempt: u32) -> Result<SandboxId> {
    let runtime = &snapshot.context.runtime;
    let config = snapshot.sandbox_config(attempt).await?;
    check_hostname(&config.hostname)?;

    let capabilities = runtime.capabilities(&config.runtime_handler).await?;
    check_pod(&snapshot.pod, &config.runtime_handler, &capabilities)?;
    snapshot.context.metrics.instrument_operation("run_podsandbox", runtime.run_sandbox(&config)).await
}

/// Records the event for a failed sandbox. If the pod network is not ready, that is the more useful cause.
async fn warn_sandbox_failed(snapshot: &PodSnapshot, error: &Error) {
    match snapshot.context.runtime.info().await {
        Ok(info) if info.ready && !info.network_ready && !host_network(&snapshot.pod) => {
            snapshot.warn("NetworkNotReady", format!("network is not ready: {}", network_error(&info)));
        }
        _ => snapshot.warn("FailedCreatePodSandBox", format!("Failed to create pod sandbox: {error}")),
    }
}

/// Warns if the pod asks for cluster DNS and the node has none.
fn warn_missing_cluster_dns(snapshot: &PodSnapshot) {
    let PodWorkerContext { config, events, .. } = &*snapshot.context;
    // Simulated pods resolve no names.
    if config.files == PodFilesMode::Skip
        || !config.cluster_dns.is_empty()
        || !is_cluster_first(&snapshot.pod)
    {
        return;
    }

    events.node(
        &config.node_name,
        Level::Warning,
        "MissingClusterDNS",
        MISSING_CLUSTER_DNS_MESSAGE.to_owned(),
    );
    let pod = full_name(&pod_ref(&snapshot.pod));
    snapshot.warn("MissingClusterDNS", format!("pod: {pod:?}. {MISSING_CLUSTER_DNS_MESSAGE}"));
}
