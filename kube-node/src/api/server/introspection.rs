//! The `/pods`, `/runningpods` and `/configz` endpoints.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    config::{Capacity, Config},
    seam::{ContainerFilter, ContainerState, PodRef, Runtime, SandboxFilter, SandboxState, SandboxStatus},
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
    let pod = |SandboxStatus { id, pod: PodRef { namespace, name, uid }, .. }: &SandboxStatus| {
        let running = containers.iter().filter(|c| c.sandbox == *id && c.state == ContainerState::Running);
        let running: Value = running.map(|c| json!({"name": c.name, "image": c.image})).collect();
        json!({"metadata": {"namespace": namespace, "name": name, "uid": uid}, "spec": {"containers": running}})
    };
    Ok(pod_list(sandboxes.iter().filter(|sandbox| sandbox.state == SandboxState::Ready).map(pod)))
}

fn pod_list(pods: impl Iterator<Item = Value>) -> Value {
    json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": pods.collect::<Value>()})
}

/// Returns the effective configuration as a `KubeletConfiguration`.
pub(super) fn configz(config: &Config) -> Value {
    let time = |time: Duration| format!("{}s", time.as_secs_f64());
    let mode = if config.webhook_auth { "Webhook" } else { "AlwaysAllow" };
    let mut page = json!({"kubeletconfig": {
        "port": config.kubelet_port, "staticPodPath": config.static_pod_path, "podLogsDir": config.log_dir,
        "authentication": {"anonymous": {"enabled": false}, "webhook": {"enabled": config.webhook_auth}},
        "authorization": {"mode": mode}, "enableSystemLogHandler": config.system_log_dir.is_some(),
        "enableSystemLogQuery": config.system_log_query,
        "clusterDNS": config.cluster_dns, "clusterDomain": config.cluster_domain, "resolvConf": config.resolv_conf,
        "maxPods": config.max_pods, "seccompDefault": config.seccomp_default,
        "allowedUnsafeSysctls": config.allowed_unsafe_sysctls,
        "containerLogMaxSize": config.container_log_max_size.to_string(),
        "containerLogMaxFiles": config.container_log_max_files,
        "imagePullCredentialsVerificationPolicy": config.image_verification.name(),
        "imageGCHighThresholdPercent": config.image_gc_high_percent,
        "imageGCLowThresholdPercent": config.image_gc_low_percent, "imageMinimumGCAge": time(config.image_gc_min_age),
        "evictionHard": config.eviction_hard.by_signal(),
        "evictionPressureTransitionPeriod": time(config.eviction_pressure_transition),
        "shutdownGracePeriod": time(config.shutdown_grace.total()),
        "syncFrequency": time(config.relist), "fileCheckFrequency": time(config.file_check),
        "nodeStatusUpdateFrequency": time(config.status_check), "nodeStatusReportFrequency": time(config.status_report),
        "nodeLeaseDurationSeconds": config.lease_duration.as_secs(),
    }});
    page["kubeletconfig"]["imageMaximumGCAge"] = time(config.image_gc_max_age.unwrap_or_default()).into();
    page["kubeletconfig"]["crashLoopBackOff"] =
        json!({"maxContainerRestartPeriod": time(config.max_container_restart_period)});
    page["kubeletconfig"]["cpuCFSQuotaPeriod"] = time(config.cpu_cfs_quota_period).into();
    page["kubeletconfig"]["podPidsLimit"] = config.pod_pids_limit.map_or(-1, i64::from).into();
    write_reserved(config, &mut page["kubeletconfig"]);
    config.resource_policies.write_fields(&mut page["kubeletconfig"]);
    page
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
