//! The kubelet's configuration.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use k8s_openapi::api::core::v1::{Pod, Taint};

use crate::{Error, EvictionHard, EvictionSoft, Result, ShutdownGrace, pod::sysctl::check_pattern};

/// Configuration of an [`Agent`](crate::Agent).
#[derive(Debug, Clone)]
pub struct Config {
    /// Name of the Node object; default `localhost`.
    pub node_name: String,
    /// Directory for pod volumes and `/etc/hosts` files, which the kubelet closes to other users of the machine; the seccomp profiles that pods
    /// name are in `seccomp/` below it; default `/var/lib/kubelet`.
    pub root_dir: PathBuf,
    /// Folder of static pods: manifests (YAML or JSON) of pods that run here whatever the API server says; default none. Hidden files and what
    /// editors leave beside a manifest (`web.yaml~`, `web.yaml.bak`) are none.
    pub static_pod_path: Option<PathBuf>,
    /// What else a pod of that folder has to pass, for a program that has the API server's own validation; default none. Quantities, names, ports,
    /// enumerations and references to API objects are always checked.
    pub static_pod_validator: Option<PodValidator>,
    /// Time between two looks into that folder, beside those after the kernel has told of a change; default 20 s.
    pub file_check: Duration,
    /// Plugins that are asked for a registry's credentials before a pull; default none.
    pub credential_providers: crate::image::CredentialProviders,
    /// Which images on the node a pod may use without credentials for them; default: all but those pulled with a pod's credentials.
    pub image_verification: crate::image::VerificationPolicy,
    /// Directory for container logs. The kubelet removes those of its own pods when these are gone. Default `/var/log/pods`.
    /// With [`Files::Skip`] it may be empty: then logs come from [`Runtime::logs`](crate::seam::Runtime::logs).
    pub log_dir: PathBuf,
    /// Folder for a link to each container's log, where log collectors look: `/var/log/containers` on a usual node; default none.
    pub container_log_links: Option<PathBuf>,
    /// Folder that the [`KubeletServer`](crate::KubeletServer) serves at `/logs/`: `/var/log` on a usual node; default none.
    pub system_log_dir: Option<PathBuf>,
    /// How long a container's log may get before another one is begun, in bytes; default 10 MiB.
    pub container_log_max_size: u64,
    /// How many logs of a container there are at most, the current one among them; default 5, at least 2.
    pub container_log_max_files: u32,
    /// Time between two looks at the logs; default 10 s.
    pub container_log_check: Duration,
    /// How full the disk of images may get before images that nobody uses are removed, in percent; default 85, 100 for never.
    pub image_gc_high_percent: u8,
    /// How full the disk may be after that, in percent; default 80.
    pub image_gc_low_percent: u8,
    /// How long an image stays at least; default 2 min.
    pub image_gc_min_age: Duration,
    /// Time between two looks at the disk of images; default 5 min.
    pub image_gc_check: Duration,
    /// Whether volumes and pod files are really made; default [`Files::Write`].
    pub files: Files,
    /// Addresses of the node, the primary one first; default `127.0.0.1`.
    pub node_ips: Vec<IpAddr>,
    /// Further labels of the Node; default none.
    pub labels: BTreeMap<String, String>,
    /// Taints that the Node is registered with; default none.
    pub taints: Vec<Taint>,
    /// `spec.providerID` the Node is registered with; default none.
    pub provider_id: Option<String>,
    /// Addresses of the cluster's DNS; default none, which leaves pods with the host's resolv.conf.
    pub cluster_dns: Vec<IpAddr>,
    /// The cluster's domain; default `cluster.local`.
    pub cluster_domain: String,
    /// The resolv.conf that pods inherit from, read for each new sandbox; default `/etc/resolv.conf`. Servers on the loopback, as systemd-resolved's
    /// stub, are replaced by those behind them.
    pub resolv_conf: PathBuf,
    /// How many pods the node takes; default 110.
    pub max_pods: u32,
    /// What the machine has; default: what `/proc` says.
    pub capacity: Option<Capacity>,
    /// What is kept back from pods, beside the thresholds of [`Config::eviction_hard`]; default nothing.
    pub reserved: Capacity,
    /// Process IDs that are kept back from pods; default 0.
    pub reserved_pids: u32,
    /// Whether the cgroup of all pods is limited to what is not reserved, instead of to the machine's capacity; default true.
    pub enforce_allocatable: bool,
    /// The cgroup in which `kubepods` is, as a path below each hierarchy's root; default `/`. Nodes of one machine that have the same one share
    /// `kubepods` and its limits.
    pub cgroup_root: String,
    /// How many processes and threads a pod may have; default no limit.
    pub pod_pids_limit: Option<u32>,
    /// Whether the OOM killer ends only the process that it picks and not its whole container, as it always does with cgroup v1; default false.
    pub single_process_oom_kill: bool,
    /// With cgroup v2, how far between its memory request and its limit a container is throttled (`memory.high`), above 0 and at most 1; default
    /// none, which throttles no container.
    pub memory_throttling_factor: Option<f64>,
    /// The OOM score adjustment that the kubelet gives its own process where pods run on this machine, -1000 to 1000; default -999.
    pub oom_score_adj: Option<i32>,
    /// Sysctls that pods may set besides the safe ones, each a name or the beginning of one and `*`, e.g. `net.core.*`; default none. A pod can
    /// disturb others of the node with them.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Whether containers that name no seccomp profile get the runtime's default instead of none; default false.
    pub seccomp_default: bool,
    /// Thresholds below which the node reports pressure and evicts pods at once; default upstream's.
    pub eviction_hard: EvictionHard,
    /// Thresholds below which it does so after a while, and lets pods end in order; default none.
    pub eviction_soft: EvictionSoft,
    /// The longest that these pods have to end; default 0.
    pub eviction_max_pod_grace: Duration,
    /// How long the node goes on to report pressure after it was last seen; default 5 min.
    pub eviction_pressure_transition: Duration,
    /// How long pods have to end when the node is shutting down; default none, and they go with it. Somebody has to tell the kubelet:
    /// [`Agent::with_shutdown_source`](crate::Agent::with_shutdown_source).
    pub shutdown_grace: ShutdownGrace,
    /// Port of the [`KubeletServer`](crate::KubeletServer), told to the API server; default 10250, 0 for none.
    pub kubelet_port: u16,
    /// Whether that server also answers those whom the API server knows (TokenReview) and allows (SubjectAccessReview); default false.
    pub webhook_auth: bool,
    /// Version to report, `v…`; default 1.35, which suits every API server.
    pub version: String,
    /// Whether the API server's version is reported in its place, for a cluster of one binary whose level can be raised; default false.
    pub reports_server_version: bool,
    /// Time between two renewals of the Lease; default 10 s.
    pub lease_renew: Duration,
    /// How long a Lease lasts; default 40 s.
    pub lease_duration: Duration,
    /// Time between two looks at the node's own state; default 10 s.
    pub status_check: Duration,
    /// Time between two reports of an unchanged state; default 5 min.
    pub status_report: Duration,
    /// Time between two audits of the runtime against the pods; default 60 s.
    pub relist: Duration,
    /// Seed of everything random (jitter, name suffixes); default 0.
    pub seed: u64,
}

/// Says what is wrong with a static pod; the text becomes an event of the node.
pub type PodValidator = fn(&Pod) -> std::result::Result<(), String>;

/// Whether the kubelet writes files for pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Files {
    /// Volumes, `/etc/hosts`, termination messages: all of it.
    Write,
    /// Nothing: for runtimes that run nothing.
    Skip,
}

/// Amounts of the resources of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capacity {
    /// Thousandths of a CPU.
    pub cpu_millis: i64,
    /// Bytes of memory.
    pub memory_bytes: i64,
    /// Bytes of local disk.
    pub disk_bytes: i64,
}

impl Capacity {
    /// What is left after `other`, and not less than nothing.
    pub(crate) fn without(self, other: Self) -> Self {
        let less = |all: i64, taken: i64| all.saturating_sub(taken).max(0);
        Self {
            cpu_millis: less(self.cpu_millis, other.cpu_millis),
            memory_bytes: less(self.memory_bytes, other.memory_bytes),
            disk_bytes: less(self.disk_bytes, other.disk_bytes),
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_name: "localhost".to_owned(),
            root_dir: PathBuf::from("/var/lib/kubelet"),
            static_pod_path: None,
            static_pod_validator: None,
            credential_providers: Default::default(),
            image_verification: Default::default(),
            file_check: Duration::from_secs(20),
            log_dir: PathBuf::from("/var/log/pods"),
            container_log_links: None,
            system_log_dir: None,
            container_log_max_size: 10 << 20,
            container_log_max_files: 5,
            container_log_check: Duration::from_secs(10),
            image_gc_high_percent: 85,
            image_gc_low_percent: 80,
            image_gc_min_age: Duration::from_secs(120),
            image_gc_check: Duration::from_secs(300),
            files: Files::Write,
            node_ips: vec![IpAddr::from([127, 0, 0, 1])],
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
            single_process_oom_kill: false,
            memory_throttling_factor: None,
            oom_score_adj: Some(-999),
            allowed_unsafe_sysctls: Vec::new(),
            seccomp_default: false,
            eviction_hard: EvictionHard::default(),
            eviction_soft: EvictionSoft::default(),
            eviction_max_pod_grace: Duration::ZERO,
            eviction_pressure_transition: Duration::from_secs(300),
            shutdown_grace: ShutdownGrace::default(),
            kubelet_port: 10250,
            webhook_auth: false,
            version: "v1.35.0".to_owned(),
            reports_server_version: false,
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
    /// Refuses what cannot work, naming the field.
    pub fn validate(&self) -> Result<()> {
        let invalid = |text: &str| Err(Error::Invalid(text.to_owned()));
        if self.node_name.is_empty() {
            return invalid("node_name: must not be empty");
        }
        if self.node_ips.is_empty() {
            return invalid("node_ips: at least one address is needed");
        }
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
        if self.image_gc_low_percent >= self.image_gc_high_percent || self.image_gc_high_percent > 100 {
            return invalid("image_gc_low_percent, image_gc_high_percent: must rise and not exceed 100");
        }
        if self.container_log_max_files < 2 {
            return invalid("container_log_max_files: must be at least 2");
        }
        for pattern in &self.allowed_unsafe_sysctls {
            check_pattern(pattern)
                .map_err(|text| Error::Invalid(format!("allowed_unsafe_sysctls: {text}")))?;
        }
        let has_no_logs = self.files == Files::Skip && self.log_dir.as_os_str().is_empty();
        if !self.root_dir.is_absolute() || !(self.log_dir.is_absolute() || has_no_logs) {
            return invalid("root_dir, log_dir: must be absolute");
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
        self.image_verification.validate()
    }

    /// Where a cgroup such as `/kubepods` is on this node.
    pub(crate) fn cgroup(&self, group: &str) -> String {
        format!("{}{group}", self.cgroup_root.trim_end_matches('/'))
    }
}
