//! Maps the fields of a `KubeletConfiguration` to this kubelet's settings.
//!
//! As in Go, an empty string or a zero usually means that a field is not set, so the default stays.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use super::{Settings, document::KubeletConfiguration, invalid, quantities};
use crate::{Result, ShutdownGrace, config::image_verification::VerificationPolicy};

const DEFAULT_PORT: u16 = 10250;

impl Settings {
    /// Reads the process-level settings: server address, TLS, authentication, runtime endpoint and cgroup driver.
    pub(super) fn read_process(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let port = document.port.filter(|port| *port != 0).unwrap_or(DEFAULT_PORT);
        let address = document.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let is_server_enabled = document.enable_server.unwrap_or(true);
        self.address = if is_server_enabled { Some(SocketAddr::new(address, port)) } else { None };
        self.agent.kubelet_port = port;

        self.tls_cert_file = non_empty(&document.tls_cert_file).map(PathBuf::from);
        self.tls_private_key_file = non_empty(&document.tls_private_key_file).map(PathBuf::from);
        self.agent.tls_cipher_suites.clone_from(&document.tls_cipher_suites);
        self.agent.tls_curves.clone_from(&document.tls_curve_preferences);
        self.rotate_certificates = document.rotate_certificates;
        self.rotate_server_certificates = document.server_tls_bootstrap;

        self.client_ca_file = non_empty(&document.authentication.x509.client_ca_file).map(PathBuf::from);
        self.agent.webhook_auth = document.authentication.webhook.enabled.unwrap_or(true)
            && document.authorization.mode.as_deref().is_none_or(|mode| mode == "Webhook");

        let runtime = &document.container_runtime_endpoint;
        let images = &document.image_service_endpoint;
        if !images.is_empty() && images != runtime {
            return Err(invalid(
                "invalid configuration: imageServiceEndpoint: images come from containerRuntimeEndpoint",
            ));
        }
        self.runtime_endpoint = non_empty(runtime).map(str::to_owned);

        if let Some(driver) = document.cgroup_driver.as_deref().and_then(non_empty) {
            self.cgroup_driver = driver.parse()?;
        }
        Ok(())
    }

    /// Reads the node's settings: pod capacity, reserved resources, provider ID, taints, security defaults and DNS.
    pub(super) fn read_node(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let config = &mut self.agent;
        if document.max_pods > 0 {
            config.max_pods = document.max_pods;
        }

        let mut reserved = quantities::Reservation::default();
        reserved.reserve("kubeReserved", &document.kube_reserved)?;
        reserved.reserve("systemReserved", &document.system_reserved)?;
        config.reserved = reserved.capacity;
        config.reserved_pids = reserved.pids;

        config.provider_id = non_empty(&document.provider_id).map(str::to_owned);
        config.taints.clone_from(&document.register_with_taints);
        config.allowed_unsafe_sysctls.clone_from(&document.unsafe_sysctls);
        config.seccomp_default = document.seccomp_default;

        config.cluster_dns.clone_from(&document.cluster_dns);
        if let Some(domain) = document.cluster_domain.as_deref().and_then(non_empty) {
            config.cluster_domain = domain.to_owned();
        }
        // An empty `resolvConf` means that no host resolver file is used.
        if let Some(path) = &document.resolv_conf {
            config.resolv_conf = path.into();
        }
        Ok(())
    }

    /// Reads the cgroup and OOM settings for pods and for the kubelet process.
    pub(super) fn read_cgroups(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let config = &mut self.agent;
        if !document.cgroup_root.is_empty() {
            config.cgroup_root.clone_from(&document.cgroup_root);
        }
        config.pod_pids_limit = u32::try_from(document.pod_pids_limit).ok().filter(|limit| *limit > 0);
        config.cpu_cfs_quota_period =
            document.cpu_cfs_quota_period.or_default("cpuCFSQuotaPeriod", config.cpu_cfs_quota_period)?;

        config.single_process_oom_kill = document.single_process_oom_kill;
        config.memory_throttling_factor = document.memory_throttling_factor;
        config.oom_score_adj = document.oom_score_adj.or(config.oom_score_adj);

        config.enforce_allocatable = match document.enforce_node_allocatable.as_deref() {
            None => true,
            Some([]) => false,
            Some([only]) if only == "pods" => true,
            Some([only]) if only == "none" => false,
            Some(other) => {
                let reason = "what is reserved is kept back from pods, and no limit for others";
                return Err(invalid(format!(
                    "invalid configuration: enforceNodeAllocatable: {other:?} is not supported: {reason}"
                )));
            }
        };
        Ok(())
    }

    /// Reads the intervals of periodic work, and other durations.
    pub(super) fn read_intervals(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let config = &mut self.agent;
        if let Some(interval) = document.node_status_update_frequency.non_zero("nodeStatusUpdateFrequency")? {
            config.status_check = interval;
            // `nodeStatusReportFrequency` defaults to `nodeStatusUpdateFrequency` if that is set explicitly.
            config.status_report = interval;
        }
        if document.node_lease_duration_seconds > 0 {
            config.lease_duration = Duration::from_secs(document.node_lease_duration_seconds.into());
            config.lease_renew = config.lease_duration / 4;
        }

        config.image_gc_max_age = document.image_maximum_age.non_zero("imageMaximumGCAge")?;
        config.max_container_restart_period = document
            .crash_loop_back_off
            .max_container_restart_period
            .or_default("crashLoopBackOff.maxContainerRestartPeriod", config.max_container_restart_period)?;
        config.status_report = document
            .node_status_report_frequency
            .or_default("nodeStatusReportFrequency", config.status_report)?;
        config.relist = document.sync_frequency.or_default("syncFrequency", config.relist)?;
        config.file_check =
            document.file_check_frequency.or_default("fileCheckFrequency", config.file_check)?;
        config.image_gc_min_age =
            document.image_minimum_age.or_default("imageMinimumGCAge", config.image_gc_min_age)?;
        config.container_log_check = document
            .container_log_monitor_interval
            .or_default("containerLogMonitorInterval", config.container_log_check)?;
        config.eviction_pressure_transition = document
            .eviction_pressure_transition_period
            .or_default("evictionPressureTransitionPeriod", config.eviction_pressure_transition)?;
        Ok(())
    }

    /// Reads the settings for static pods, logs and image garbage collection.
    pub(super) fn read_files(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let config = &mut self.agent;
        config.static_pod_path = non_empty(&document.static_pod_path).map(PathBuf::from);

        if let Some(dir) = non_empty(&document.pod_logs_dir) {
            config.log_dir = dir.into();
        }
        // Create log symlinks only with the default log directory, where log collectors can resolve them.
        if config.log_dir.as_os_str() == "/var/log/pods" {
            config.container_log_links = Some("/var/log/containers".into());
        }

        if document.enable_system_log_handler.unwrap_or(true) {
            config.system_log_dir = Some("/var/log".into());
        } else if document.enable_system_log_query {
            return Err(invalid(
                "invalid configuration: enableSystemLogHandler is required for enableSystemLogQuery",
            ));
        }
        config.system_log_query = document.enable_system_log_query;

        if let Some(size) = document.container_log_max_size.as_deref().and_then(non_empty) {
            config.container_log_max_size =
                quantities::parse_quantity("containerLogMaxSize", size)?.unsigned_abs();
        }
        config.container_log_max_files =
            document.container_log_max_files.unwrap_or(config.container_log_max_files);

        config.image_gc_high_percent = document.image_gc_high.unwrap_or(config.image_gc_high_percent);
        config.image_gc_low_percent = document.image_gc_low.unwrap_or(config.image_gc_low_percent);
        Ok(())
    }

    pub(super) fn read_image_verification(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let allowlist = document.verification_allowlist.as_deref().unwrap_or_default();
        if let Some(name) = document.verification_policy.as_deref().and_then(non_empty) {
            let Some(policy) = VerificationPolicy::from_name(name, allowlist) else {
                return Err(invalid(format!(
                    "invalid configuration: imagePullCredentialsVerificationPolicy: unknown policy {name:?}"
                )));
            };
            self.agent.image_verification = policy;
        }

        let is_used =
            matches!(self.agent.image_verification, VerificationPolicy::NeverVerifyAllowlistedImages(_));
        if !allowlist.is_empty() && !is_used {
            let reason = "only the policy NeverVerifyAllowlistedImages uses it";
            self.ignored.push(("preloadedImagesVerificationAllowlist".to_owned(), reason));
        }
        Ok(())
    }

    pub(super) fn read_evictions(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let merge = document.merge_default_eviction_settings;
        self.agent.eviction_hard = quantities::parse_eviction_hard(document.eviction_hard.as_ref(), merge)?;
        self.agent.eviction_soft =
            quantities::parse_eviction_soft(&document.eviction_soft, &document.eviction_soft_grace_period)?;
        self.agent.eviction_max_pod_grace =
            Duration::from_secs(document.eviction_max_pod_grace_period.into());
        Ok(())
    }
}

/// Reads the pods' grace periods for graceful node shutdown.
pub(super) fn shutdown_grace(document: &KubeletConfiguration) -> Result<ShutdownGrace> {
    let all = document.shutdown_grace_period.non_zero("shutdownGracePeriod")?;
    let critical =
        document.shutdown_grace_period_critical_pods.non_zero("shutdownGracePeriodCriticalPods")?;
    let periods = &document.shutdown_grace_period_by_pod_priority;
    if periods.is_empty() {
        return ShutdownGrace::new(all.unwrap_or_default(), critical.unwrap_or_default());
    }

    if all.is_some() || critical.is_some() {
        return Err(invalid(
            "invalid configuration: Cannot specify both shutdownGracePeriodByPodPriority and shutdownGracePeriod at the same time",
        ));
    }
    let by_priority = periods
        .iter()
        .map(|period| (period.priority, Duration::from_secs(period.shutdown_grace_period_seconds)));
    Ok(ShutdownGrace::by_priority(by_priority))
}

fn non_empty(text: &str) -> Option<&str> {
    if text.is_empty() { None } else { Some(text) }
}
