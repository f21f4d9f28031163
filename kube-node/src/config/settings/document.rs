//! The fields of the `kubelet.config.k8s.io/v1beta1` `KubeletConfiguration` that this kubelet implements.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Taint;
use serde::Deserialize;
use serde_json::Value;

use super::resource_policies::{MemoryReservation, MemorySwap};
use crate::{Error, Result};

/// The supported `apiVersion`.
pub(super) const API_VERSION: &str = "kubelet.config.k8s.io/v1beta1";
/// The supported `kind`.
pub(super) const KIND: &str = "KubeletConfiguration";

pub(super) type StringMap = BTreeMap<String, String>;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct KubeletConfiguration {
    pub(super) address: Option<IpAddr>,
    #[serde(rename = "allowedUnsafeSysctls")]
    pub(super) unsafe_sysctls: Vec<String>,
    pub(super) authentication: KubeletAuthentication,
    pub(super) authorization: KubeletAuthorization,
    pub(super) cgroup_driver: Option<String>,
    pub(super) cgroup_root: String,
    #[serde(rename = "clusterDNS")]
    pub(super) cluster_dns: Vec<IpAddr>,
    pub(super) cluster_domain: Option<String>,
    pub(super) container_log_max_files: Option<u32>,
    pub(super) container_log_max_size: Option<String>,
    pub(super) container_log_monitor_interval: DurationField,
    pub(super) container_runtime_endpoint: String,
    #[serde(rename = "cpuCFSQuotaPeriod")]
    pub(super) cpu_cfs_quota_period: DurationField,
    pub(super) cpu_manager_policy: String,
    pub(super) cpu_manager_policy_options: StringMap,
    pub(super) cpu_manager_reconcile_period: DurationField,
    pub(super) crash_loop_back_off: CrashLoopBackOffConfig,
    pub(super) enable_server: Option<bool>,
    pub(super) enable_system_log_handler: Option<bool>,
    pub(super) enable_system_log_query: bool,
    pub(super) enforce_node_allocatable: Option<Vec<String>>,
    pub(super) eviction_hard: Option<StringMap>,
    pub(super) eviction_max_pod_grace_period: u32,
    pub(super) eviction_pressure_transition_period: DurationField,
    pub(super) eviction_soft: StringMap,
    pub(super) eviction_soft_grace_period: StringMap,
    pub(super) fail_swap_on: bool,
    pub(super) file_check_frequency: DurationField,
    #[serde(rename = "imageGCHighThresholdPercent")]
    pub(super) image_gc_high: Option<u8>,
    #[serde(rename = "imageGCLowThresholdPercent")]
    pub(super) image_gc_low: Option<u8>,
    #[serde(rename = "imageMaximumGCAge")]
    pub(super) image_maximum_age: DurationField,
    #[serde(rename = "imageMinimumGCAge")]
    pub(super) image_minimum_age: DurationField,
    #[serde(rename = "imagePullCredentialsVerificationPolicy")]
    pub(super) verification_policy: Option<String>,
    pub(super) image_service_endpoint: String,
    pub(super) kube_reserved: StringMap,
    pub(super) max_pods: u32,
    pub(super) memory_manager_policy: String,
    pub(super) memory_reservation_policy: String,
    pub(super) memory_swap: MemorySwap,
    pub(super) memory_throttling_factor: Option<f64>,
    pub(super) merge_default_eviction_settings: bool,
    pub(super) node_lease_duration_seconds: u32,
    pub(super) node_status_report_frequency: DurationField,
    pub(super) node_status_update_frequency: DurationField,
    pub(super) oom_score_adj: Option<i32>,
    pub(super) pod_logs_dir: String,
    pub(super) pod_pids_limit: i64,
    pub(super) port: Option<u16>,
    #[serde(rename = "preloadedImagesVerificationAllowlist")]
    pub(super) verification_allowlist: Option<Vec<String>>,
    #[serde(rename = "providerID")]
    pub(super) provider_id: String,
    pub(super) register_with_taints: Vec<Taint>,
    pub(super) reserved_memory: Vec<MemoryReservation>,
    #[serde(rename = "reservedSystemCPUs")]
    pub(super) reserved_system_cpus: String,
    pub(super) resolv_conf: Option<String>,
    pub(super) rotate_certificates: bool,
    pub(super) seccomp_default: bool,
    #[serde(rename = "serverTLSBootstrap")]
    pub(super) server_tls_bootstrap: bool,
    pub(super) shutdown_grace_period: DurationField,
    pub(super) shutdown_grace_period_by_pod_priority: Vec<ShutdownGracePeriodByPodPriority>,
    pub(super) shutdown_grace_period_critical_pods: DurationField,
    #[serde(rename = "singleProcessOOMKill")]
    pub(super) single_process_oom_kill: bool,
    pub(super) static_pod_path: String,
    pub(super) sync_frequency: DurationField,
    pub(super) system_reserved: StringMap,
    pub(super) tls_cert_file: String,
    pub(super) tls_cipher_suites: Vec<String>,
    pub(super) tls_curve_preferences: Vec<u16>,
    pub(super) tls_private_key_file: String,
    pub(super) topology_manager_policy: String,
    pub(super) topology_manager_policy_options: StringMap,
    pub(super) topology_manager_scope: String,
    pub(super) tracing: Option<crate::TracingConfig>,
    /// All other `KubeletConfiguration` fields, which this kubelet ignores or supports with only one value.
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeletAuthentication {
    pub(super) x509: KubeletX509Authentication,
    pub(super) webhook: KubeletWebhookAuthentication,
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeletWebhookAuthentication {
    pub(super) enabled: Option<bool>,
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeletAuthorization {
    pub(super) mode: Option<String>,
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeletX509Authentication {
    #[serde(rename = "clientCAFile")]
    pub(super) client_ca_file: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ShutdownGracePeriodByPodPriority {
    pub(super) priority: i32,
    pub(super) shutdown_grace_period_seconds: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct CrashLoopBackOffConfig {
    pub(super) max_container_restart_period: DurationField,
}

/// A duration in Go's notation. An absent or zero value selects the default.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct DurationField(#[serde(with = "kube_api_values::duration")] SignedDuration);

impl DurationField {
    /// Returns the duration, or `None` if it is zero. `name` is the field name for the error message.
    pub(super) fn non_zero(self, name: &str) -> Result<Option<Duration>> {
        match Duration::try_from(self.0) {
            Ok(duration) if duration.is_zero() => Ok(None),
            Ok(duration) => Ok(Some(duration)),
            Err(_) => Err(Error::Invalid(format!("invalid configuration: {name} must not be negative"))),
        }
    }

    /// Returns the duration, or `default` if it is zero. `name` is the field name for the error message.
    pub(super) fn or_default(self, name: &str, default: Duration) -> Result<Duration> {
        Ok(self.non_zero(name)?.unwrap_or(default))
    }
}
