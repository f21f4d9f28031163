//! The `/configz` endpoint, which reports the effective configuration as a `KubeletConfiguration`.

use std::{collections::BTreeMap, net::IpAddr, path::Path, time::Duration};

use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::{
    Capacity, Config, CpuManagerPolicy, MemoryManagerPolicy, MemoryReservationPolicy, SwapBehavior,
    TopologyManagerPolicy, TopologyManagerScope, host::cpu_set::format_list,
};

/// The `podPidsLimit` of a `KubeletConfiguration` that sets none.
const NO_POD_PIDS_LIMIT: i64 = -1;

/// Returns the body of `/configz`.
pub(super) fn configz(config: &Config) -> Value {
    json!({"kubeletconfig": KubeletConfiguration::new(config)})
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct KubeletConfiguration<'a> {
    port: u16,
    static_pod_path: Option<&'a Path>,
    pod_logs_dir: &'a Path,
    authentication: Authentication,
    authorization: Authorization,
    enable_system_log_handler: bool,
    enable_system_log_query: bool,
    #[serde(rename = "clusterDNS")]
    cluster_dns: &'a [IpAddr],
    cluster_domain: &'a str,
    resolv_conf: &'a Path,
    max_pods: u32,
    pod_pids_limit: i64,
    seccomp_default: bool,
    allowed_unsafe_sysctls: &'a [String],
    container_log_max_size: String,
    container_log_max_files: u32,
    image_pull_credentials_verification_policy: &'static str,
    #[serde(rename = "imageGCHighThresholdPercent")]
    image_gc_high_percent: u8,
    #[serde(rename = "imageGCLowThresholdPercent")]
    image_gc_low_percent: u8,
    #[serde(rename = "imageMinimumGCAge")]
    image_gc_min_age: GoDuration,
    #[serde(rename = "imageMaximumGCAge")]
    image_gc_max_age: GoDuration,
    eviction_hard: BTreeMap<&'static str, String>,
    eviction_pressure_transition_period: GoDuration,
    shutdown_grace_period: GoDuration,
    sync_frequency: GoDuration,
    file_check_frequency: GoDuration,
    node_lease_duration_seconds: u64,
    node_status_update_frequency: GoDuration,
    node_status_report_frequency: GoDuration,
    #[serde(rename = "cpuCFSQuotaPeriod")]
    cpu_cfs_quota_period: GoDuration,
    crash_loop_back_off: CrashLoopBackOff,
    #[serde(flatten)]
    resources: ResourceFields,
}

impl<'a> KubeletConfiguration<'a> {
    fn new(config: &'a Config) -> Self {
        Self {
            port: config.kubelet_port,
            static_pod_path: config.static_pod_path.as_deref(),
            pod_logs_dir: &config.log_dir,
            authentication: Authentication {
                anonymous: Toggle { enabled: false },
                webhook: Toggle { enabled: config.webhook_auth },
            },
            authorization: Authorization {
                mode: if config.webhook_auth { "Webhook" } else { "AlwaysAllow" },
            },
            enable_system_log_handler: config.system_log_dir.is_some(),
            enable_system_log_query: config.system_log_query,
            cluster_dns: &config.cluster_dns,
            cluster_domain: &config.cluster_domain,
            resolv_conf: &config.resolv_conf,
            max_pods: config.max_pods,
            pod_pids_limit: config.pod_pids_limit.map_or(NO_POD_PIDS_LIMIT, i64::from),
            seccomp_default: config.seccomp_default,
            allowed_unsafe_sysctls: &config.allowed_unsafe_sysctls,
            container_log_max_size: config.container_log_max_size.to_string(),
            container_log_max_files: config.container_log_max_files,
            image_pull_credentials_verification_policy: config.image_verification.name(),
            image_gc_high_percent: config.image_gc_high_percent,
            image_gc_low_percent: config.image_gc_low_percent,
            image_gc_min_age: GoDuration(config.image_gc_min_age),
            image_gc_max_age: GoDuration(config.image_gc_max_age.unwrap_or_default()),
            eviction_hard: config.eviction_hard.by_signal(),
            eviction_pressure_transition_period: GoDuration(config.eviction_pressure_transition),
            shutdown_grace_period: GoDuration(config.shutdown_grace.total()),
            sync_frequency: GoDuration(config.relist),
            file_check_frequency: GoDuration(config.file_check),
            node_lease_duration_seconds: config.lease_duration.as_secs(),
            node_status_update_frequency: GoDuration(config.status_check),
            node_status_report_frequency: GoDuration(config.status_report),
            cpu_cfs_quota_period: GoDuration(config.cpu_cfs_quota_period),
            crash_loop_back_off: CrashLoopBackOff {
                max_container_restart_period: GoDuration(config.max_container_restart_period),
            },
            resources: ResourceFields::new(config),
        }
    }
}

/// The fields for reserved resources and the resource managers.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceFields {
    kube_reserved: ReservedResources,
    system_reserved: ReservedResources,
    #[serde(rename = "reservedSystemCPUs")]
    reserved_system_cpus: String,
    cpu_manager_policy: CpuManagerPolicy,
    memory_manager_policy: MemoryManagerPolicy,
    topology_manager_policy: TopologyManagerPolicy,
    topology_manager_scope: TopologyManagerScope,
    memory_swap: MemorySwap,
    fail_swap_on: bool,
    memory_reservation_policy: MemoryReservationPolicy,
}

impl ResourceFields {
    fn new(config: &Config) -> Self {
        // `Config` holds the sum of both reservations.
        let policies = &config.resource_policies;
        let system = config.reserved.saturating_sub(policies.kube_reserved);
        let system_pids = config.reserved_pids.saturating_sub(policies.kube_reserved_pids);

        Self {
            kube_reserved: ReservedResources::new(policies.kube_reserved, policies.kube_reserved_pids),
            system_reserved: ReservedResources::new(system, system_pids),
            reserved_system_cpus: format_list(&policies.reserved_cpus),
            cpu_manager_policy: policies.cpu_manager,
            memory_manager_policy: policies.memory_manager,
            topology_manager_policy: policies.topology_manager,
            topology_manager_scope: policies.topology_scope,
            memory_swap: MemorySwap { swap_behavior: policies.swap },
            fail_swap_on: policies.fail_swap_on,
            memory_reservation_policy: policies.memory_reservation,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct ReservedResources {
    cpu: String,
    memory: String,
    ephemeral_storage: String,
    pid: String,
}

impl ReservedResources {
    fn new(amounts: Capacity, pids: u32) -> Self {
        Self {
            cpu: format!("{}m", amounts.cpu_millis),
            memory: amounts.memory_bytes.to_string(),
            ephemeral_storage: amounts.disk_bytes.to_string(),
            pid: pids.to_string(),
        }
    }
}

#[derive(Serialize)]
struct Authentication {
    anonymous: Toggle,
    webhook: Toggle,
}

#[derive(Serialize)]
struct Toggle {
    enabled: bool,
}

#[derive(Serialize)]
struct Authorization {
    mode: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CrashLoopBackOff {
    max_container_restart_period: GoDuration,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemorySwap {
    swap_behavior: SwapBehavior,
}

/// A duration that is serialized as seconds, in a notation that Go parses.
struct GoDuration(Duration);

impl Serialize for GoDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{}s", self.0.as_secs_f64()))
    }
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
