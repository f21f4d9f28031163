//! The `/pods`, `/runningpods` and `/configz` endpoints.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    config::{Capacity, Config},
    seam::{
        ContainerFilter, ContainerState, ContainerStatus, PodRef, Runtime, SandboxFilter, SandboxState,
        SandboxStatus,
    },
    state::pod_table::PodTable,
};

/// Returns the pods assigned to the node, including static pods, as a `PodList`.
pub(super) fn pods(table: &PodTable) -> Value {
    pod_list(table.all().iter().map(|pod| json!(**pod)))
}

/// Returns the pods that have a ready sandbox, with only the fields that the container runtime knows.
pub(super) async fn running_pods(runtime: &dyn Runtime) -> crate::Result<Value> {
    let sandboxes = runtime.sandboxes(&SandboxFilter::default()).await?;
    let containers = runtime.containers(&ContainerFilter::default()).await?;
    let ready = sandboxes.iter().filter(|sandbox| sandbox.state == SandboxState::Ready);
    Ok(pod_list(ready.map(|sandbox| running_pod(sandbox, &containers))))
}

fn running_pod(sandbox: &SandboxStatus, containers: &[ContainerStatus]) -> Value {
    let running: Value = containers
        .iter()
        .filter(|container| container.sandbox == sandbox.id && container.state == ContainerState::Running)
        .map(|container| json!({"name": container.name, "image": container.image}))
        .collect();

    let PodRef { namespace, name, uid } = &sandbox.pod;
    json!({"metadata": {"namespace": namespace, "name": name, "uid": uid}, "spec": {"containers": running}})
}

fn pod_list(pods: impl Iterator<Item = Value>) -> Value {
    json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": pods.collect::<Value>()})
}

/// Returns the effective configuration as a `KubeletConfiguration`.
pub(super) fn configz(config: &Config) -> Value {
    let mode = if config.webhook_auth { "Webhook" } else { "AlwaysAllow" };
    let mut document = json!({
        "port": config.kubelet_port,
        "staticPodPath": config.static_pod_path,
        "podLogsDir": config.log_dir,
        "authentication": {"anonymous": {"enabled": false}, "webhook": {"enabled": config.webhook_auth}},
        "authorization": {"mode": mode},
        "enableSystemLogHandler": config.system_log_dir.is_some(),
        "enableSystemLogQuery": config.system_log_query,
        "clusterDNS": config.cluster_dns,
        "clusterDomain": config.cluster_domain,
        "resolvConf": config.resolv_conf,
        "maxPods": config.max_pods,
        "podPidsLimit": config.pod_pids_limit.map_or(-1, i64::from),
        "seccompDefault": config.seccomp_default,
        "allowedUnsafeSysctls": config.allowed_unsafe_sysctls,
        "containerLogMaxSize": config.container_log_max_size.to_string(),
        "containerLogMaxFiles": config.container_log_max_files,
        "imagePullCredentialsVerificationPolicy": config.image_verification.name(),
        "imageGCHighThresholdPercent": config.image_gc_high_percent,
        "imageGCLowThresholdPercent": config.image_gc_low_percent,
        "evictionHard": config.eviction_hard.by_signal(),
        "nodeLeaseDurationSeconds": config.lease_duration.as_secs(),
    });
    write_durations(config, &mut document);
    write_reserved(config, &mut document);
    config.resource_policies.write_fields(&mut document);
    json!({"kubeletconfig": document})
}

fn write_durations(config: &Config, document: &mut Value) {
    document["imageMinimumGCAge"] = go_duration(config.image_gc_min_age);
    document["imageMaximumGCAge"] = go_duration(config.image_gc_max_age.unwrap_or_default());
    document["evictionPressureTransitionPeriod"] = go_duration(config.eviction_pressure_transition);
    document["shutdownGracePeriod"] = go_duration(config.shutdown_grace.total());
    document["syncFrequency"] = go_duration(config.relist);
    document["fileCheckFrequency"] = go_duration(config.file_check);
    document["nodeStatusUpdateFrequency"] = go_duration(config.status_check);
    document["nodeStatusReportFrequency"] = go_duration(config.status_report);
    document["cpuCFSQuotaPeriod"] = go_duration(config.cpu_cfs_quota_period);
    document["crashLoopBackOff"]["maxContainerRestartPeriod"] =
        go_duration(config.max_container_restart_period);
}

/// Formats a duration as seconds, in a notation that Go parses.
fn go_duration(duration: Duration) -> Value {
    format!("{}s", duration.as_secs_f64()).into()
}

/// Splits the reserved resources into `kubeReserved` and `systemReserved`.
fn write_reserved(config: &Config, document: &mut Value) {
    let policies = &config.resource_policies;
    let system = config.reserved.saturating_sub(policies.kube_reserved);
    let system_pids = config.reserved_pids.saturating_sub(policies.kube_reserved_pids);

    document["kubeReserved"] = resource_list(policies.kube_reserved, policies.kube_reserved_pids);
    document["systemReserved"] = resource_list(system, system_pids);
}

fn resource_list(amounts: Capacity, pids: u32) -> Value {
    json!({
        "cpu": format!("{}m", amounts.cpu_millis),
        "memory": amounts.memory_bytes.to_string(),
        "ephemeral-storage": amounts.disk_bytes.to_string(),
        "pid": pids.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    fn served(fields: &str) -> Value {
        let text = format!("apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n{fields}");
        configz(&Settings::from_yaml(&text).unwrap().agent)["kubeletconfig"].take()
    }

    #[test]
    fn configz_separates_kube_reserved_from_system_reserved() {
        let page =
            served("kubeReserved: {cpu: 100m, memory: 1Ki, pid: '7'}\nsystemReserved: {cpu: '1', pid: '2'}");
        let kube = json!({"cpu": "100m", "memory": "1024", "ephemeral-storage": "0", "pid": "7"});
        let system = json!({"cpu": "1000m", "memory": "0", "ephemeral-storage": "0", "pid": "2"});
        assert_eq!((&page["kubeReserved"], &page["systemReserved"]), (&kube, &system));

        let page = served("kubeReserved: {cpu: 100m}\nreservedSystemCPUs: '0-1'");
        assert_eq!(page["kubeReserved"]["cpu"], "0m");
        assert_eq!(page["systemReserved"]["cpu"], "2000m");
    }

    #[test]
    fn configz_reports_pod_pids_limit() {
        assert_eq!(served("podPidsLimit: 100")["podPidsLimit"], 100);
        assert_eq!(served("")["podPidsLimit"], -1);
    }
}
