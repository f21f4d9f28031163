//! From the fields of a `KubeletConfiguration` to this kubelet's settings.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use super::{
    Settings, amounts,
    document::{Document, Time},
    invalid,
};
use crate::{Result, ShutdownGrace, image::VerificationPolicy};

fn path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| PathBuf::from(text))
}

/// Sets what a field says, if it says something.
fn set<T>(field: &mut T, said: Option<T>) {
    if let Some(said) = said {
        *field = said;
    }
}

impl Settings {
    /// What is for the process around the kubelet.
    pub(super) fn read_process(&mut self, document: &Document) -> Result<()> {
        let port = document.port.filter(|port| *port != 0).unwrap_or(10250);
        let address = document.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        self.address = document.enable_server.unwrap_or(true).then(|| SocketAddr::new(address, port));
        self.agent.kubelet_port = port;
        self.tls_cert_file = path(&document.tls_cert_file);
        self.tls_private_key_file = path(&document.tls_private_key_file);
        self.client_ca_file = path(&document.authentication.x509.client_ca_file);
        self.agent.webhook_auth = document.authentication.webhook.enabled.unwrap_or(true)
            && document.authorization.mode.as_deref().is_none_or(|mode| mode == "Webhook");
        self.rotate_certificates = document.rotate_certificates;
        self.rotate_server_certificates = document.server_tls_bootstrap;
        let (runtime, images) = (&document.container_runtime_endpoint, &document.image_service_endpoint);
        if !images.is_empty() && images != runtime {
            return Err(invalid(
                "invalid configuration: imageServiceEndpoint: images come from containerRuntimeEndpoint",
            ));
        }
        self.runtime_endpoint = Some(runtime.clone()).filter(|runtime| !runtime.is_empty());
        let driver = document.cgroup_driver.as_deref().filter(|driver| !driver.is_empty());
        set(&mut self.cgroup_driver, driver.map(str::parse).transpose()?);
        Ok(())
    }

    /// What the node has, and tells of itself.
    pub(super) fn read_node(&mut self, document: &Document) -> Result<()> {
        let agent = &mut self.agent;
        set(&mut agent.max_pods, Some(document.max_pods).filter(|pods| *pods > 0));
        let reserved =
            [("kubeReserved", &document.kube_reserved), ("systemReserved", &document.system_reserved)];
        (agent.reserved, agent.reserved_pids) = amounts::reserved(reserved)?;
        agent.provider_id = Some(document.provider_id.clone()).filter(|id| !id.is_empty());
        agent.taints.clone_from(&document.register_with_taints);
        agent.allowed_unsafe_sysctls.clone_from(&document.unsafe_sysctls);
        agent.seccomp_default = document.seccomp_default;
        agent.cluster_dns.clone_from(&document.cluster_dns);
        set(&mut agent.cluster_domain, document.cluster_domain.clone().filter(|domain| !domain.is_empty()));
        // An empty one is none at all.
        set(&mut agent.resolv_conf, document.resolv_conf.as_ref().map(PathBuf::from));
        Ok(())
    }

    /// Limits of pods, and of the kubelet's process.
    pub(super) fn read_cgroups(&mut self, document: &Document) -> Result<()> {
        let agent = &mut self.agent;
        set(&mut agent.cgroup_root, Some(document.cgroup_root.clone()).filter(|root| !root.is_empty()));
        agent.pod_pids_limit = u32::try_from(document.pod_pids_limit).ok().filter(|limit| *limit > 0);
        agent.single_process_oom_kill = document.single_process_oom_kill;
        agent.memory_throttling_factor = document.memory_throttling_factor;
        agent.oom_score_adj = document.oom_score_adj.or(agent.oom_score_adj);
        agent.enforce_allocatable = match document.enforce_node_allocatable.as_deref() {
            None => true,
            Some([]) => false,
            Some([one]) if one == "pods" || one == "none" => one == "pods",
            Some(other) => {
                let why = "what is reserved is kept back from pods, and no limit for others";
                return Err(invalid(format!(
                    "invalid configuration: enforceNodeAllocatable: {other:?} is not supported: {why}"
                )));
            }
        };
        Ok(())
    }

    pub(super) fn read_times(&mut self, document: &Document) -> Result<()> {
        let agent = &mut self.agent;
        let update = document.node_status_update_frequency.read("nodeStatusUpdateFrequency")?;
        set(&mut agent.status_check, update);
        // Who looks more often wants to hear more often, too.
        set(&mut agent.status_report, update);
        if document.node_lease_duration_seconds > 0 {
            agent.lease_duration = Duration::from_secs(document.node_lease_duration_seconds.into());
            agent.lease_renew = agent.lease_duration / 4;
        }
        let fields: [(&mut Duration, Time, &str); 6] = [
            (&mut agent.status_report, document.node_status_report_frequency, "nodeStatusReportFrequency"),
            (&mut agent.relist, document.sync_frequency, "syncFrequency"),
            (&mut agent.file_check, document.file_check_frequency, "fileCheckFrequency"),
            (&mut agent.image_gc_min_age, document.image_minimum_age, "imageMinimumGCAge"),
            (
                &mut agent.container_log_check,
                document.container_log_monitor_interval,
                "containerLogMonitorInterval",
            ),
            (
                &mut agent.eviction_pressure_transition,
                document.eviction_pressure_transition_period,
                "evictionPressureTransitionPeriod",
            ),
        ];
        for (field, time, name) in fields {
            set(field, time.read(name)?);
        }
        Ok(())
    }

    /// Static pods, logs and images.
    pub(super) fn read_files(&mut self, document: &Document) -> Result<()> {
        let agent = &mut self.agent;
        agent.static_pod_path = path(&document.static_pod_path);
        set(&mut agent.log_dir, path(&document.pod_logs_dir));
        // Links are of use only where collectors find their targets.
        agent.container_log_links =
            (agent.log_dir.as_os_str() == "/var/log/pods").then(|| "/var/log/containers".into());
        agent.system_log_dir = document.enable_system_log_handler.unwrap_or(true).then(|| "/var/log".into());
        let size = document.container_log_max_size.as_deref().filter(|size| !size.is_empty());
        let size = size.map(|size| amounts::whole("containerLogMaxSize", size)).transpose()?;
        set(&mut agent.container_log_max_size, size.map(i64::unsigned_abs));
        set(&mut agent.container_log_max_files, document.container_log_max_files);
        set(&mut agent.image_gc_high_percent, document.image_gc_high);
        set(&mut agent.image_gc_low_percent, document.image_gc_low);
        Ok(())
    }

    pub(super) fn read_image_verification(&mut self, document: &Document) -> Result<()> {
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

    pub(super) fn read_evictions(&mut self, document: &Document) -> Result<()> {
        let merge = document.merge_default_eviction_settings;
        self.agent.eviction_hard = amounts::hard(document.eviction_hard.as_ref(), merge)?;
        self.agent.eviction_soft =
            amounts::soft(&document.eviction_soft, &document.eviction_soft_grace_period)?;
        self.agent.eviction_max_pod_grace =
            Duration::from_secs(document.eviction_max_pod_grace_period.into());
        Ok(())
    }
}

/// The time of pods when the machine goes.
pub(super) fn shutdown_grace(document: &Document) -> Result<ShutdownGrace> {
    let all = document.shutdown_grace_period.read("shutdownGracePeriod")?;
    let critical = document.shutdown_grace_period_critical_pods.read("shutdownGracePeriodCriticalPods")?;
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
