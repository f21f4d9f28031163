//! Maps the fields of a `KubeletConfiguration` to this kubelet's settings.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use super::{
    Settings,
    document::{DurationField, KubeletConfiguration},
    invalid, quantities,
};
use crate::{Result, ShutdownGrace, config::image_verification::VerificationPolicy};

fn non_empty_path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| PathBuf::from(text))
}

/// Overwrites `field` if `value` is set.
fn set_if_some<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

impl Settings {
    /// Reads the process-level settings: server address, TLS, authentication, runtime endpoint and cgroup driver.
    pub(super) fn read_process(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let port = document.port.filter(|port| *port != 0).unwrap_or(10250);
        let address = document.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        self.address = document.enable_server.unwrap_or(true).then(|| SocketAddr::new(address, port));
        self.agent.kubelet_port = port;
        self.tls_cert_file = non_empty_path(&document.tls_cert_file);
        self.tls_private_key_file = non_empty_path(&document.tls_private_key_file);
        self.agent.tls_cipher_suites.clone_from(&document.tls_cipher_suites);
        self.agent.tls_curves.clone_from(&document.tls_curve_preferences);
        self.client_ca_file = non_empty_path(&document.authentication.x509.client_ca_file);
        self.agent.webhook_auth = document.authentication.webhook.enabled.unwrap_or(true)
            && document.authorization.mode.as_deref().is_none_or(|mode| mode == "Webhook");
        self.rotate_certificates = document.rotate_certificates;
        self.rotate_server_certificates = document.server_tls_bootstrap;
        let runtime = &document.container_runtime_endpoint;
        let images = &document.image_service_endpoint;
        if !images.is_empty() && images != runtime {
            return Err(invalid(
                "invalid configuration: imageServiceEndpoint: images come from containerRuntimeEndpoint",
            ));
        }
        self.runtime_endpoint = Some(runtime.clone()).filter(|runtime| !runtime.is_empty());
        let driver = document.cgroup_driver.as_deref().filter(|driver| !driver.is_empty());
        set_if_some(&mut self.cgroup_driver, driver.map(str::parse).transpose()?);
        Ok(())
    }

    /// Reads the node's settings: pod capacity, reserved resources, provider ID, taints, security defaults and DNS.
    pub(super) fn read_node(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let config = &mut self.agent;
        set_if_some(&mut config.max_pods, Some(document.max_pods).filter(|pods| *pods > 0));
        let reserved =
            [("kubeReserved", &document.kube_reserved), ("systemReserved", &document.system_reserved)];
        (config.reserved, config.reserved_pids) = quantities::sum_reserved(&reserved)?;
        config.provider_id = Some(document.provider_id.clone()).filter(|id| !id.is_empty());
        config.taints.clone_from(&document.register_with_taints);
        config.allowed_unsafe_sysctls.clone_from(&document.unsafe_sysctls);
        config.seccomp_default = document.seccomp_default;
        config.cluster_dns.clone_from(&document.cluster_dns);
        set_if_some(
            &mut config.cluster_domain,
            document.cluster_domain.clone().filter(|domain| !domain.is_empty()),
        );
        // An empty `resolvConf` means that no host resolver file is used.
        set_if_some(&mut config.resolv_conf, document.resolv_conf.as_ref().map(PathBuf::from));
        Ok(())
    }

    /// Reads the cgroup and OOM settings for pods and for the kubelet process.
    pub(super) fn read_cgroups(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let config = &mut self.agent;
        set_if_some(
            &mut config.cgroup_root,
            Some(document.cgroup_root.clone()).filter(|root| !root.is_empty()),
        );
        config.pod_pids_limit = u32::try_from(document.pod_pids_limit).ok().filter(|limit| *limit > 0);
        set_if_some(
            &mut config.cpu_cfs_quota_period,
            document.cpu_cfs_quota_period.non_zero("cpuCFSQuotaPeriod")?,
        );
        config.single_process_oom_kill = document.single_process_oom_kill;
        config.memory_throttling_factor = document.memory_throttling_factor;
        config.oom_score_adj = document.oom_score_adj.or(config.oom_score_adj);
        config.enforce_allocatable = match document.enforce_node_allocatable.as_deref() {
            None => true,
            Some([]) => false,
            Some([one]) if one == "pods" || one == "none" => one == "pods",
            Some(other) => {
                let reason = "what is reserved is kept back from pods, and no limit for others";
                return Err(invalid(format!(
                    "invalid configuration: enforceNodeAllocatable: {other:?} is not supported: {reason}"
                )));
            }
        };
        Ok(())
    }

    pub(super) fn read_intervals(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let config = &mut self.agent;
        let update = document.node_status_update_frequency.non_zero("nodeStatusUpdateFrequency")?;
        set_if_some(&mut config.status_check, update);
        // `nodeStatusReportFrequency` defaults to `nodeStatusUpdateFrequency` if that is set explicitly.
        set_if_some(&mut config.status_report, update);
        if document.node_lease_duration_seconds > 0 {
            config.lease_duration = Duration::from_secs(document.node_lease_duration_seconds.into());
            config.lease_renew = config.lease_duration / 4;
        }
        config.image_gc_max_age = document.image_maximum_age.non_zero("imageMaximumGCAge")?;
        let fields: [(&mut Duration, DurationField, &str); 7] = [
            (
                &mut config.max_container_restart_period,
                document.crash_loop_back_off.max_container_restart_period,
                "crashLoopBackOff.maxContainerRestartPeriod",
            ),
            (&mut config.status_report, document.node_status_report_frequency, "nodeStatusReportFrequency"),
            (&mut config.relist, document.sync_frequency, "syncFrequency"),
            (&mut config.file_check, document.file_check_frequency, "fileCheckFrequency"),
            (&mut config.image_gc_min_age, document.image_minimum_age, "imageMinimumGCAge"),
            (
                &mut config.container_log_check,
                document.container_log_monitor_interval,
                "containerLogMonitorInterval",
            ),
            (
                &mut config.eviction_pressure_transition,
                document.eviction_pressure_transition_period,
                "evictionPressureTransitionPeriod",
            ),
        ];
        for (field, time, name) in fields {
            set_if_some(field, time.non_zero(name)?);
        }
        Ok(())
    }

    /// Reads the settings for static pods, logs and image garbage collection.
    pub(super) fn read_files(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let config = &mut self.agent;
        config.static_pod_path = non_empty_path(&document.static_pod_path);
        set_if_some(&mut config.log_dir, non_empty_path(&document.pod_logs_dir));
        // Create log symlinks only with the default log directory, where log collectors can resolve them.
        config.container_log_links =
            (config.log_dir.as_os_str() == "/var/log/pods").then(|| "/var/log/containers".into());
        config.system_log_dir = document.enable_system_log_handler.unwrap_or(true).then(|| "/var/log".into());
        config.system_log_query = document.enable_system_log_query;
        if config.system_log_query && config.system_log_dir.is_none() {
            return Err(invalid(
                "invalid configuration: enableSystemLogHandler is required for enableSystemLogQuery",
            ));
        }
        let size = document.container_log_max_size.as_deref().filter(|size| !size.is_empty());
        let size = size.map(|size| quantities::parse_quantity("containerLogMaxSize", size)).transpose()?;
        set_if_some(&mut config.container_log_max_size, size.map(i64::unsigned_abs));
        set_if_some(&mut config.container_log_max_files, document.container_log_max_files);
        set_if_some(&mut config.image_gc_high_percent, document.image_gc_high);
        set_if_some(&mut config.image_gc_low_percent, document.image_gc_low);
        Ok(())
    }

    pub(super) fn read_image_verification(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let allowlist = document.verification_allowlist.as_deref().unwrap_or_default();
        if let Some(name) = document.verification_policy.as_deref().filter(|name| !name.is_empty()) {
            let unknown = || {
                invalid(format!(
                    "invalid configuration: imagePullCredentialsVerificationPolicy: unknown policy {name:?}"
                ))
            };
            self.agent.image_verification =
                VerificationPolicy::from_name(name, allowlist).ok_or_else(unknown)?;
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
    if all.or(critical).is_some() {
        return Err(invalid(
            "invalid configuration: Cannot specify both shutdownGracePeriodByPodPriority and shutdownGracePeriod at the same time",
        ));
    }
    let times = periods
        .iter()
        .map(|period| (period.priority, Duration::from_secs(period.shutdown_grace_period_seconds)));
    Ok(ShutdownGrace::by_priority(times))
}
