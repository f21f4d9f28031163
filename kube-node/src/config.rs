//! The kubelet's configuration.

pub(crate) mod eviction;
pub(crate) mod image_verification;
pub(crate) mod resource_policies;
pub(crate) mod settings;
pub(crate) mod shutdown_grace;
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use k8s_openapi::api::core::v1::{Pod, Taint};

use crate::{
    Error, EvictionHard, EvictionSoft, ResourcePolicies, Result, ShutdownGrace, ShutdownPolicy,
    pod::sysctl::check_pattern,
};

/// The configuration of a [`Kubelet`](crate::Kubelet).
#[derive(Debug, Clone)]
pub struct Config {
    /// The name of the Node object. Default: `localhost`.
    pub node_name: String,
    /// The directory for pod volumes and `/etc/hosts` files, which the kubelet makes inaccessible to other
    /// users. Localhost seccomp profiles are read from its `seccomp/` subdirectory. Default:
    /// `/var/lib/kubelet`.
    pub root_dir: PathBuf,
    /// The directory of static pod manifests (YAML or JSON). Static pods run on this node independently of
    /// the API server. Hidden files and editor backups (`web.yaml~`, `web.yaml.bak`) are ignored. Default:
    /// none.
    pub static_pod_path: Option<PathBuf>,
    /// Additional validation for static pod manifests, for an application that embeds the API server's own
    /// validation. Quantities, names, ports, enum values and references to API objects are always checked.
    /// The error message is reported as a node event. Default: none.
    ///
    /// # Example
    /// ```
    /// use k8s_openapi::api::core::v1::Pod;
    /// use kube::ResourceExt;
    /// use kube_node::Config;
    ///
    /// fn require_team(pod: &Pod) -> Result<(), String> {
    ///     match pod.labels().get("team") {
    ///         Some(_) => Ok(()),
    ///         None => Err("the label `team` is required".into()),
    ///     }
    /// }
    ///
    /// let config = Config { static_pod_validator: Some(require_team), ..Config::default() };
    /// assert!(require_team(&Pod::default()).is_err());
    /// ```
    pub static_pod_validator: Option<PodValidator>,
    /// The interval for polling the static pod directory, in addition to reloads on inotify events. Default: 20 s.
    pub file_check: Duration,
    /// The credential provider plugins that supply registry credentials before an image pull. Default: none.
    pub credential_providers: crate::host::credential_provider::CredentialProviders,
    /// The policy for which images on the node a pod may use without having credentials for them. Default:
    /// all except those pulled with a pod's credentials.
    pub image_verification: crate::config::image_verification::VerificationPolicy,
    /// The directory for container logs. The kubelet removes the logs of its own pods once they are deleted.
    /// With [`PodFilesMode::Skip`] it may be empty, and logs then come from
    /// [`RuntimeStreams::logs`](crate::seam::RuntimeStreams::logs). Default: `/var/log/pods`.
    pub log_dir: PathBuf,
    /// The directory for symlinks to each container's log, which log collectors read; usually
    /// `/var/log/containers`. Default: none.
    pub container_log_links: Option<PathBuf>,
    /// The directory that the [`KubeletServer`](crate::KubeletServer) serves at `/logs/`; usually `/var/log`.
    /// Default: none.
    pub system_log_dir: Option<PathBuf>,
    /// Whether `/logs/?query=` also serves the systemd journal, through `journalctl`. Default: false.
    pub system_log_query: bool,
    /// The TLS key exchange mechanisms that the kubelet's API allows, by IANA number. The caller, who builds the TLS
    /// configuration, applies them. Default: empty, which allows all.
    pub tls_curves: Vec<u16>,
    /// The TLS 1.2 cipher suites that the kubelet's API allows, by IANA name. The caller applies them too. Default:
    /// empty, which allows all secure ones.
    pub tls_cipher_suites: Vec<String>,
    /// The size in bytes above which a container's log is rotated. Default: 10 MiB.
    pub container_log_max_size: u64,
    /// The maximum number of log files per container, including the current one. Must be at least 2. Default: 5.
    pub container_log_max_files: u32,
    /// The interval between log rotation checks. Default: 10 s.
    pub container_log_check: Duration,
    /// The image filesystem usage, in percent, at which unused images are removed. 100 disables image garbage
    /// collection. Default: 85.
    pub image_gc_high_percent: u8,
    /// The image filesystem usage, in percent, that image garbage collection frees down to. Default: 80.
    pub image_gc_low_percent: u8,
    /// The minimum age of an image before it can be garbage collected. Default: 2 min.
    pub image_gc_min_age: Duration,
    /// How long an image may stay unused before it is removed even if the disk has room. The time starts anew with
    /// the kubelet. Must exceed `image_gc_min_age`. Default: no limit.
    pub image_gc_max_age: Option<Duration>,
    /// The longest delay before a crashing container is restarted, from 1 s to 5 min. Default: 5 min.
    pub max_container_restart_period: Duration,
    /// The interval between image garbage collection checks. Default: 5 min.
    pub image_gc_check: Duration,
    /// Where to export traces of pod syncs, CRI calls and API requests. Default: no tracing.
    pub tracing: Option<crate::TracingConfig>,
    /// Whether volumes and pod files are written to disk. Default: [`PodFilesMode::Write`].
    pub files: PodFilesMode,
    /// The node's IP addresses, primary first. Default: `127.0.0.1`.
    pub node_ips: Vec<IpAddr>,
    /// Whether the program detected `node_ips`, and the operator did not choose them. An external cloud provider then
    /// does not get them in the annotation `alpha.kubernetes.io/provided-node-ip`. Default: false.
    pub node_ips_detected: bool,
    /// Additional labels for the Node. Default: none.
    pub labels: BTreeMap<String, String>,
    /// The taints that the Node is registered with. Default: none.
    pub taints: Vec<Taint>,
    /// The `spec.providerID` that the Node is registered with. Default: none.
    pub provider_id: Option<String>,
    /// The addresses of the cluster DNS servers. Default: none, so pods use the host's `resolv.conf`.
    pub cluster_dns: Vec<IpAddr>,
    /// The cluster's DNS domain. Default: `cluster.local`.
    pub cluster_domain: String,
    /// The `resolv.conf` that pods inherit from, which is reread for each new sandbox. Loopback nameservers,
    /// such as the systemd-resolved stub, are replaced by their upstream servers. Default:
    /// `/etc/resolv.conf`.
    pub resolv_conf: PathBuf,
    /// The maximum number of pods on the node. Default: 110.
    pub max_pods: u32,
    /// Overrides the node's capacity. Default: read from `/proc`, with no more memory than the cgroups above
    /// `kubepods` allow.
    pub capacity: Option<Capacity>,
    /// Resources reserved for the system and unavailable to pods, in addition to the thresholds of
    /// [`Config::eviction_hard`]. Default: none. The `kubepods` cgroup then still leaves the system 176 MiB and a
    /// 32nd of the memory, at most 512 MiB. Where that is enforced, the node's allocatable memory excludes it too.
    pub reserved: Capacity,
    /// The number of PIDs reserved for the system and unavailable to pods. Default: 0, which stands for an eighth
    /// of the PIDs, from 160 to 4,096.
    pub reserved_pids: u32,
    /// Whether the `kubepods` cgroup is limited to capacity minus reserved resources, instead of the full
    /// capacity. Default: true.
    pub enforce_allocatable: bool,
    /// The parent cgroup of `kubepods`, as a path from the root of each hierarchy. Nodes on one host with the
    /// same cgroup root share `kubepods` and its limits. Default: `/`.
    pub cgroup_root: String,
    /// The maximum number of processes and threads per pod. Default: a quarter of those that all pods may have.
    pub pod_pids_limit: Option<u32>,
    /// The bytes of the kubelet's own memory that pods may occupy, with their containers' records, their
    /// environments and the files of their secret, projected and downwardAPI volumes. One namespace gets at most
    /// half, and its further pods wait. Default: a 16th of the memory that this process may use.
    pub pod_data_limit: usize,
    /// Whether the OOM killer kills only the process that it selects, as it always does with cgroup v1,
    /// instead of the whole container. Default: false.
    pub single_process_oom_kill: bool,
    /// The CFS period over which CPU limits are enforced, from 1 ms to 1 s. Default: 100 ms.
    pub cpu_cfs_quota_period: Duration,
    /// With cgroup v2, the point between a container's memory request and limit at which it is throttled
    /// (`memory.high`). Must be above 0 and at most 1. Default: none, which disables throttling.
    pub memory_throttling_factor: Option<f64>,
    /// The policies for exclusive CPUs, NUMA alignment, swap and memory protection. Default: all off.
    pub resource_policies: ResourcePolicies,
    /// The `oom_score_adj` of the kubelet process, from -1000 to 1000. Applied only if pods run on this host.
    /// Default: -999.
    pub oom_score_adj: Option<i32>,
    /// The unsafe sysctls that pods may set, each a name or a prefix followed by `*`, such as `net.core.*`. A
    /// pod can affect other pods on the node through them. Default: none.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Whether containers without a seccomp profile get `RuntimeDefault` instead of `Unconfined`. Default: false.
    pub seccomp_default: bool,
    /// The hard eviction thresholds, below which the node reports pressure and evicts pods immediately. The
    /// defaults match upstream.
    pub eviction_hard: EvictionHard,
    /// The soft eviction thresholds, which trigger graceful evictions after they have been met for their
    /// grace period. Default: none.
    pub eviction_soft: EvictionSoft,
    /// The maximum termination grace period for pods evicted by a soft threshold. Default: 0.
    pub eviction_max_pod_grace: Duration,
    /// How long the node keeps reporting a pressure condition after it was last observed. Default: 5 min.
    pub eviction_pressure_transition: Duration,
    /// The grace periods for pods during a node shutdown. Requires a shutdown source, set with
    /// [`Kubelet::with_shutdown_source`](crate::Kubelet::with_shutdown_source). Default: none, so pods are not
    /// terminated gracefully.
    pub shutdown_grace: ShutdownGrace,
    /// Whether the pods that get a [`shutdown_grace`](Self::shutdown_grace) run again. Default: they fail, as upstream.
    pub shutdown_policy: ShutdownPolicy,
    /// The port of the [`KubeletServer`](crate::KubeletServer) that is reported in the Node status, or 0 for
    /// none. Default: 10250.
    pub kubelet_port: u16,
    /// Whether the kubelet's server also accepts clients that the API server authenticates (TokenReview) and
    /// authorizes (SubjectAccessReview). Default: true.
    pub webhook_auth: bool,
    /// The kubelet version to report, starting with `v`. Default: none, so the kubelet reports the API server's
    /// version, up to 1.37, and behaves as a kubelet of that version.
    pub version: Option<String>,
    /// The interval between renewals of the node's Lease. Default: 10 s.
    pub lease_renew: Duration,
    /// The duration of the node's Lease. Default: 40 s.
    pub lease_duration: Duration,
    /// The interval between checks of the node's status. Default: 10 s.
    pub status_check: Duration,
    /// The interval between Node status updates when nothing has changed. Default: 5 min.
    pub status_report: Duration,
    /// The interval between full reconciliations of the runtime's state against the node's pods. Default: 60 s.
    pub relist: Duration,
    /// The seed for all randomness, such as jitter and name suffixes. Default: 0.
    pub seed: u64,
}

/// Validates a static pod. The error is the message for the node's event.
pub(crate) type PodValidator = fn(&Pod) -> std::result::Result<(), String>;

/// Whether the kubelet writes files for pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodFilesMode {
    /// Write all pod files: volumes, `/etc/hosts` and termination messages.
    Write,
    /// Write no files. For simulated runtimes that run no real containers.
    Skip,
}

/// Amounts of a node's CPU, memory and local disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capacity {
    /// CPU in millicores.
    pub cpu_millis: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Local disk space in bytes.
    pub disk_bytes: i64,
}

/// Whether anything limits the memory of all pods together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum MemoryEnforcement {
    #[default]
    Absent,
    /// Pods run in `kubepods`, which has the memory controller.
    Cgroup,
}

impl Capacity {
    /// Subtracts `other`, saturating at zero.
    pub(crate) fn saturating_sub(self, other: Self) -> Self {
        let subtract = |all: i64, taken: i64| all.saturating_sub(taken).max(0);
        Self {
            cpu_millis: subtract(self.cpu_millis, other.cpu_millis),
            memory_bytes: subtract(self.memory_bytes, other.memory_bytes),
            disk_bytes: subtract(self.disk_bytes, other.disk_bytes),
        }
    }
}

impl Default for Config {
    #[expect(clippy::too_many_lines, reason = "one line for each field")]
    fn default() -> Self {
        Self {
            node_name: "localhost".to_owned(),
            root_dir: PathBuf::from("/var/lib/kubelet"),
            static_pod_path: None,
            tracing: None,
            static_pod_validator: None,
            credential_providers: Default::default(),
            image_verification: Default::default(),
            file_check: Duration::from_secs(20),
            log_dir: PathBuf::from("/var/log/pods"),
            container_log_links: None,
            system_log_dir: None,
            system_log_query: false,
            tls_curves: Vec::new(),
            tls_cipher_suites: Vec::new(),
            container_log_max_size: 10 << 20,
            container_log_max_files: 5,
            container_log_check: Duration::from_secs(10),
            image_gc_high_percent: 85,
            image_gc_low_percent: 80,
            image_gc_min_age: Duration::from_secs(120),
            image_gc_max_age: None,
            max_container_restart_period: Duration::from_secs(300),
            image_gc_check: Duration::from_secs(300),
            files: PodFilesMode::Write,
            node_ips: vec![IpAddr::from([127, 0, 0, 1])],
            node_ips_detected: false,
            labels: BTreeMap::new(),
            taints: Vec::new(),
            provider_id: None,
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            max_pods: 110,
            capacity: None,
            reserved: Capacity::default(),
            reserved_pids: 0,
            enforce_allocatable: true,
            cgroup_root: "/".to_owned(),
            pod_pids_limit: None,
            pod_data_limit: usize::try_from(kube_shared_base::memory_limit() / 16).unwrap_or(usize::MAX),
            single_process_oom_kill: false,
            cpu_cfs_quota_period: Duration::from_millis(100),
            memory_throttling_factor: None,
            resource_policies: ResourcePolicies::default(),
            oom_score_adj: Some(-999),
            allowed_unsafe_sysctls: Vec::new(),
            seccomp_default: false,
            eviction_hard: EvictionHard::default(),
            eviction_soft: EvictionSoft::default(),
            eviction_max_pod_grace: Duration::ZERO,
            eviction_pressure_transition: Duration::from_secs(300),
            shutdown_grace: ShutdownGrace::default(),
            shutdown_policy: ShutdownPolicy::default(),
            kubelet_port: 10250,
            webhook_auth: true,
            version: None,
            lease_renew: Duration::from_secs(10),
            lease_duration: Duration::from_secs(40),
            status_check: Duration::from_secs(10),
            status_report: Duration::from_secs(300),
            relist: Duration::from_secs(60),
            seed: 0,
        }
    }
}

impl Config {
    /// Validates the configuration. The error names the invalid field.
    pub fn validate(&self) -> Result<()> {
        if self.node_name.is_empty() {
            return invalid("node_name: must not be empty");
        }
        if let Some(tracing) = &self.tracing
            && let Err(error) = tracing.validate()
        {
            return invalid(&format!("tracing.{error}"));
        }
        if self.node_ips.is_empty() {
            return invalid("node_ips: at least one address is needed");
        }

        self.validate_intervals()?;
        self.validate_image_gc()?;
        self.validate_containers()?;
        self.validate_dirs()?;
        self.validate_cgroups()?;
        self.resource_policies.validate(self.reserved)?;
        self.image_verification.validate()
    }

    fn validate_intervals(&self) -> Result<()> {
        if self.lease_renew >= self.lease_duration {
            return invalid("lease_renew: must be shorter than lease_duration");
        }
        let node = [self.lease_renew, self.status_check, self.status_report];
        if node.contains(&Duration::ZERO) {
            return invalid("lease_renew, status_check, status_report: must not be 0");
        }
        let checks = [self.relist, self.file_check, self.container_log_check, self.image_gc_check];
        if checks.contains(&Duration::ZERO) {
            return invalid("relist, file_check, container_log_check, image_gc_check: must not be 0");
        }
        Ok(())
    }

    fn validate_image_gc(&self) -> Result<()> {
        if self.image_gc_low_percent >= self.image_gc_high_percent || self.image_gc_high_percent > 100 {
            return invalid("image_gc_low_percent, image_gc_high_percent: must rise and not exceed 100");
        }
        if self.image_gc_max_age.is_some_and(|age| age <= self.image_gc_min_age) {
            return invalid("image_gc_max_age: must exceed image_gc_min_age");
        }
        Ok(())
    }

    fn validate_containers(&self) -> Result<()> {
        if !(Duration::from_secs(1)..=Duration::from_secs(300)).contains(&self.max_container_restart_period) {
            return invalid("max_container_restart_period: must be between 1 s and 5 min");
        }
        if self.container_log_max_files < 2 {
            return invalid("container_log_max_files: must be at least 2");
        }
        for pattern in &self.allowed_unsafe_sysctls {
            if let Err(error) = check_pattern(pattern) {
                return invalid(&format!("allowed_unsafe_sysctls: {error}"));
            }
        }
        Ok(())
    }

    fn validate_dirs(&self) -> Result<()> {
        // A node that writes no files may take its logs from the runtime instead.
        let has_no_logs = self.files == PodFilesMode::Skip && self.log_dir.is_empty();
        let is_log_dir_valid = has_no_logs || self.log_dir.is_absolute();
        if !self.root_dir.is_absolute() || !is_log_dir_valid {
            return invalid("root_dir, log_dir: must be absolute");
        }
        Ok(())
    }

    fn validate_cgroups(&self) -> Result<()> {
        if !(Duration::from_millis(1)..=Duration::from_secs(1)).contains(&self.cpu_cfs_quota_period) {
            return invalid("cpu_cfs_quota_period: must be between 1 ms and 1 s");
        }
        if !self.cgroup_root.starts_with('/') || self.cgroup_root.split('/').any(|part| part == "..") {
            return invalid("cgroup_root: must be absolute");
        }
        if self.memory_throttling_factor.is_some_and(|factor| !(factor > 0.0 && factor <= 1.0)) {
            return invalid("memory_throttling_factor: must be above 0 and at most 1");
        }
        if self.oom_score_adj.is_some_and(|score| !(-1000..=1000).contains(&score)) {
            return invalid("oom_score_adj: must be between -1000 and 1000");
        }
        Ok(())
    }

    /// Prefixes a cgroup path such as `/kubepods` with the node's `cgroup_root`.
    pub(crate) fn cgroup_path(&self, group: &str) -> String {
        format!("{}{group}", self.cgroup_root.trim_end_matches('/'))
    }

    /// Returns the resources that the `kubepods` cgroup leaves to pods. By default, some memory is kept for the system
    /// and for the control plane that shares the kubelet's process. A low OOM score is not enough: the kernel first
    /// evicts the process's code, and no kill frees the pages of a tmpfs.
    pub(crate) fn unreserved(&self, capacity: Capacity) -> Capacity {
        let mut reserved = self.reserved;
        if self.enforce_allocatable && reserved.memory_bytes == 0 {
            reserved.memory_bytes = default_reserved_memory(capacity.memory_bytes);
        }
        capacity.saturating_sub(reserved)
    }

    /// Returns the node's allocatable resources: capacity minus reserved resources and hard eviction thresholds.
    /// The thresholds do not apply on a simulated node, whose pods use no host resources.
    pub(crate) fn allocatable(&self, capacity: Capacity, enforcement: MemoryEnforcement) -> Capacity {
        let unreserved = if enforcement == MemoryEnforcement::Cgroup && self.capacity.is_none() {
            self.unreserved(capacity)
        } else {
            capacity.saturating_sub(self.reserved)
        };
        match self.files {
            PodFilesMode::Write => unreserved.saturating_sub(self.eviction_hard.reserved_capacity(capacity)),
            PodFilesMode::Skip => unreserved,
        }
    }
}

/// Returns the memory that is kept for the system on a node with `capacity` bytes, unless some is configured.
fn default_reserved_memory(capacity: i64) -> i64 {
    const BASE_BYTES: i64 = 176 << 20;
    const MAX_BYTES: i64 = 512 << 20;

    // Even the smallest node leaves half of its memory to pods.
    (BASE_BYTES + capacity / 32).min(MAX_BYTES).min(capacity / 2)
}

fn invalid(message: &str) -> Result<()> {
    Err(Error::Invalid(message.to_owned()))
}
