//! The shape of a `KubeletConfiguration`, as in `kubelet.config.k8s.io/v1beta1`, as far as it has an effect here.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Taint;
use serde::Deserialize;
use serde_json::Value;

use crate::{Error, Result};

/// The version that is read.
pub(super) const API_VERSION: &str = "kubelet.config.k8s.io/v1beta1";
/// The kind that is read.
pub(super) const KIND: &str = "KubeletConfiguration";

/// Names with a text each.
pub(super) type Pairs = BTreeMap<String, String>;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Document {
    pub(super) address: Option<IpAddr>,
    #[serde(rename = "allowedUnsafeSysctls")]
    pub(super) unsafe_sysctls: Vec<String>,
    pub(super) authentication: Authentication,
    pub(super) authorization: Authorization,
    pub(super) cgroup_driver: Option<String>,
    pub(super) cgroup_root: String,
    #[serde(rename = "clusterDNS")]
    pub(super) cluster_dns: Vec<IpAddr>,
    pub(super) cluster_domain: Option<String>,
    pub(super) container_log_max_files: Option<u32>,
    pub(super) container_log_max_size: Option<String>,
    pub(super) container_log_monitor_interval: Time,
    pub(super) container_runtime_endpoint: String,
    pub(super) enable_server: Option<bool>,
    pub(super) enable_system_log_handler: Option<bool>,
    pub(super) enforce_node_allocatable: Option<Vec<String>>,
    pub(super) eviction_hard: Option<Pairs>,
    pub(super) eviction_max_pod_grace_period: u32,
    pub(super) eviction_pressure_transition_period: Time,
    pub(super) eviction_soft: Pairs,
    pub(super) eviction_soft_grace_period: Pairs,
    pub(super) file_check_frequency: Time,
    #[serde(rename = "imageGCHighThresholdPercent")]
    pub(super) image_gc_high: Option<u8>,
    #[serde(rename = "imageGCLowThresholdPercent")]
    pub(super) image_gc_low: Option<u8>,
    #[serde(rename = "imageMinimumGCAge")]
    pub(super) image_minimum_age: Time,
    #[serde(rename = "imagePullCredentialsVerificationPolicy")]
    pub(super) verification_policy: Option<String>,
    pub(super) image_service_endpoint: String,
    pub(super) kube_reserved: Pairs,
    pub(super) max_pods: u32,
    pub(super) memory_throttling_factor: Option<f64>,
    pub(super) merge_default_eviction_settings: bool,
    pub(super) node_lease_duration_seconds: u32,
    pub(super) node_status_report_frequency: Time,
    pub(super) node_status_update_frequency: Time,
    pub(super) oom_score_adj: Option<i32>,
    pub(super) pod_logs_dir: String,
    pub(super) pod_pids_limit: i64,
    pub(super) port: Option<u16>,
    #[serde(rename = "preloadedImagesVerificationAllowlist")]
    pub(super) verification_allowlist: Option<Vec<String>>,
    #[serde(rename = "providerID")]
    pub(super) provider_id: String,
    pub(super) register_with_taints: Vec<Taint>,
    pub(super) resolv_conf: Option<String>,
    pub(super) rotate_certificates: bool,
    pub(super) seccomp_default: bool,
    #[serde(rename = "serverTLSBootstrap")]
    pub(super) server_tls_bootstrap: bool,
    pub(super) shutdown_grace_period: Time,
    pub(super) shutdown_grace_period_by_pod_priority: Vec<Period>,
    pub(super) shutdown_grace_period_critical_pods: Time,
    #[serde(rename = "singleProcessOOMKill")]
    pub(super) single_process_oom_kill: bool,
    pub(super) static_pod_path: String,
    pub(super) sync_frequency: Time,
    pub(super) system_reserved: Pairs,
    pub(super) tls_cert_file: String,
    pub(super) tls_private_key_file: String,
    /// What has no effect here, or only one.
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Authentication {
    pub(super) x509: X509,
    pub(super) webhook: Webhook,
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Webhook {
    pub(super) enabled: Option<bool>,
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Authorization {
    pub(super) mode: Option<String>,
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct X509 {
    #[serde(rename = "clientCAFile")]
    pub(super) client_ca_file: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Period {
    pub(super) priority: i32,
    pub(super) shutdown_grace_period_seconds: u64,
}

/// A duration in Go's notation; none and zero are the default.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct Time(SignedDuration);

impl Time {
    /// The time, if there is one that is not zero. `name` is the field's.
    pub(super) fn read(self, name: &str) -> Result<Option<Duration>> {
        let time = Duration::try_from(self.0);
        let time =
            time.map_err(|_| Error::Invalid(format!("invalid configuration: {name} must not be negative")))?;
        Ok(Some(time).filter(|time| !time.is_zero()))
    }
}
