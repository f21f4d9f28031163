//! The state and admission checks shared by all pod workers of a node.

use std::{collections::BTreeMap, net::IpAddr, path::Path, sync::Arc};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, Client};
use kube_node_host::kernel::KernelVersion;
use kube_node_host::{kernel, resolv};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Clock;
use crate::claims::DraManager;
use crate::config::{Capacity, Config, PodFilesMode};
use crate::devices::DeviceManager;
use crate::events::KubeletEventRecorder;
use crate::host_memory::HostMemory;
use crate::image::ImagePullManager;
use crate::objects::ReferencedObjectManager;
use crate::ownership::PodOwnershipRecords;
use crate::packed::CompressionDictionary;
use crate::pod::downward_api::DownwardApiContext;
use crate::pod::node_affinity::{depends_on_node_labels, matches_node};
use crate::pod::observed::{EVICTED, PodTermination};
use crate::pod::resize::PendingResize;
use crate::pod::security::has_strict_groups;
use crate::pod::status::PodStatusContext;
use crate::pod::stored::{CachedPodFields, CompressiblePod};
use crate::pod::{apparmor, isolation, ports, pressure, sysctl};
use crate::resource_managers::ResourceManager;
use crate::seam::{DnsConfig, Runtime};
use crate::volumes::VolumeManager;
use crate::worker::PodTerminationTracker;

/// The latest state of a pod in the API server.
#[derive(Debug, Clone)]
pub(crate) enum ApiPodState {
    /// The pod exists, with this latest Pod object.
    Pod(CompressiblePod),
    /// The pod was deleted, as observed at this time.
    Deleted(Timestamp),
}

/// An update that the kubelet sends to a pod worker.
#[derive(Debug, Clone)]
pub(crate) struct PodUpdate {
    /// The pod, with the resources that are allocated to it.
    pub(crate) state: ApiPodState,
    /// Why a requested resize is deferred or infeasible.
    pub(crate) resize_refusal: Option<PendingResize>,
    /// Why the kubelet terminates the pod, if it does.
    pub(crate) termination: Option<PodTermination>,
}

impl From<ApiPodState> for PodUpdate {
    fn from(latest: ApiPodState) -> Self {
        Self { state: latest, resize_refusal: None, termination: None }
    }
}

/// An admission check for one resource: the rejection reason, the resource name, a getter for a pod's
/// request, and the node's allocatable amount.
type ResourceFitCheck = (&'static str, &'static str, fn(&CachedPodFields) -> i64, i64);

/// The dependencies that all pod workers share.
pub(crate) struct PodWorkerContext {
    pub(crate) client: Client,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Arc<Config>,
    pub(crate) clock: Clock,
    pub(crate) tracer: kube_api_trace::Tracer,
    pub(crate) events: KubeletEventRecorder,
    pub(crate) objects: ReferencedObjectManager,
    pub(crate) volumes: VolumeManager,
    pub(crate) facts: PodStatusContext,
    /// The machine's resource capacity.
    pub(crate) capacity: Capacity,
    pub(crate) random: Mutex<fastrand::Rng>,
    /// Whether the node is under memory, disk or PID pressure.
    pub(crate) pressures: watch::Receiver<[bool; 3]>,
    pub(crate) devices: Arc<DeviceManager>,
    /// Whether the node is registered and Ready.
    pub(crate) node_ready: watch::Receiver<bool>,
    /// Whether the node is shutting down.
    pub(crate) shutting_down: watch::Receiver<bool>,
    /// The API server's minor version, if the kubelet follows it.
    pub(crate) emulated_minor: watch::Receiver<Option<u32>>,
    pub(crate) stages: PodTerminationTracker,
    /// The pods for the Pods API, if it is served.
    pub(crate) pod_registry: Option<Arc<crate::podsapi::PodRegistry>>,
    pub(crate) metrics: crate::metrics::KubeletMetrics,
    pub(crate) model: CompressionDictionary,
    pub(crate) claims: Arc<DraManager>,
    pub(crate) resource_manager: Arc<ResourceManager>,
    pub(crate) ledger: PodOwnershipRecords,
    pub(crate) pulls: ImagePullManager,
    /// Workers hold this lock shared while they change their pod's cgroup. The cgroup reconciler holds it
    /// exclusively.
    pub(crate) cgroup_lock: tokio::sync::RwLock<()>,
}

impl PodWorkerContext {
    /// Returns the values that the downward API can refer to.
    pub(crate) fn fields(&self, pod_ips: Vec<IpAddr>) -> DownwardApiContext {
        let mut allocatable = crate::node::allocatable(&self.config, self.capacity);
        HostMemory::read(&self.config).apply_to_allocatable(&mut allocatable);
        DownwardApiContext {
            node_name: self.config.node_name.clone(),
            node_ips: self.facts.node_ips.clone(),
            pod_ips,
            allocatable,
        }
    }

    /// Returns the part of the node's current `resolv.conf` that the pod can use.
    pub(crate) fn host_dns(&self, pod: &Pod) -> DnsConfig {
        let Config { resolv_conf, cluster_dns, files, .. } = &*self.config;
        match files {
            PodFilesMode::Skip => DnsConfig::default(),
            PodFilesMode::Write if crate::pod::spec::host_network(pod) => resolv::read(resolv_conf),
            PodFilesMode::Write => resolv::for_pods(resolv_conf, cluster_dns),
        }
    }

    /// Returns a random number in 0..1, for jitter.
    pub(crate) fn jitter(&self) -> f64 {
        self.random.lock().f64()
    }

    pub(crate) fn log_dir(&self) -> &Path {
        &self.config.log_dir
    }

    /// Returns upstream's reason and message if this node does not satisfy the pod's node affinity, node
    /// selector or `supplementalGroupsPolicy`. Labels are read from the API server, because the cached ones
    /// may be stale.
    pub(crate) async fn check_node_match(&self, pod: &Pod) -> Option<(&'static str, String)> {
        // If the runtime does not respond now, its support for `supplementalGroupsPolicy` is checked again
        // before each container starts.
        if has_strict_groups(pod)
            && let Ok(capabilities) = self.runtime.isolation("").await
            && let Some(refusal) = isolation::groups_policy_rejection(pod, capabilities)
        {
            return Some(refusal);
        }
        let name = &self.config.node_name;
        let spec = pod.spec.as_ref()?;
        let labels = if depends_on_node_labels(spec) { self.labels().await } else { BTreeMap::new() };
        let message = "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
        (!matches_node(spec, name, &labels)).then(|| ("NodeAffinity", message.to_owned()))
    }

    /// Returns the Node's labels, or the labels it was registered with if the API server does not respond.
    async fn labels(&self) -> BTreeMap<String, String> {
        match Api::<Node>::all(self.client.clone()).get_metadata(&self.config.node_name).await {
            Ok(node) => node.metadata.labels.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(%error, "failed to get the node's labels");
                crate::node::labels(&self.config)
            }
        }
    }

    /// Returns upstream's reason and message if the pod needs an OS, sysctl or AppArmor profile that this
    /// node does not offer.
    pub(crate) fn check_node_features(&self, pod: &Pod) -> Option<(&'static str, String)> {
        if let Some(refusal) = isolation::os_rejection(pod) {
            return Some(refusal);
        }
        let text =
            sysctl::rejection_message(pod, &self.config.allowed_unsafe_sysctls, KernelVersion::running());
        let sysctl = text.map(|text| (sysctl::FORBIDDEN_REASON, text));
        // The host's features do not matter for simulated pods.
        let is_real = self.config.files == PodFilesMode::Write;
        let unconfined = || apparmor::rejection_message(pod, !is_real || kernel::has_apparmor());
        sysctl.or_else(|| Some((apparmor::REJECTION_REASON, unconfined()?)))
    }

    /// Returns why a running pod's resize does not fit alongside the other pods: `Deferred` if it does not
    /// fit now, and `Infeasible` if it never will.
    pub(crate) fn check_resize(&self, pod: &Pod, others: &[CompressiblePod]) -> Option<PendingResize> {
        let allocatable = self.allocatable();
        let CachedPodFields { memory_bytes, cpu_millis, .. } = CachedPodFields::new(pod);
        let checks =
            [("memory", memory_bytes, allocatable.memory_bytes), ("cpu", cpu_millis, allocatable.cpu_millis)];
        if let Some((name, requested, all)) = checks.into_iter().find(|(_, requested, all)| requested > all) {
            let message =
                format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {all}");
            return Some(PendingResize { reason: "Infeasible", message });
        }
        self.check_fit(pod, others).map(|(_, message)| PendingResize { reason: "Deferred", message })
    }

    /// Returns upstream's reason and message if the pod does not fit alongside the node's other pods.
    pub(crate) fn check_fit(&self, pod: &Pod, others: &[CompressiblePod]) -> Option<(&'static str, String)> {
        if let Some(text) = pressure::rejection_message(pod, *self.pressures.borrow()) {
            return Some((EVICTED, text));
        }
        if let Some(rejection) = self.check_huge_pages(pod, others) {
            return Some(rejection);
        }
        let pod = CachedPodFields::new(pod);
        if others.iter().any(|other| ports::has_conflict(&pod.ports, &other.summary().ports)) {
            let text =
                "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
            return Some(("NodePorts", text.to_owned()));
        }
        let allocatable = self.allocatable();
        let checks: [ResourceFitCheck; 2] = [
            ("OutOfcpu", "cpu", |pod| pod.cpu_millis, allocatable.cpu_millis),
            ("OutOfmemory", "memory", |pod| pod.memory_bytes, allocatable.memory_bytes),
        ];
        for (reason, name, request_of, capacity) in checks {
            let requested = request_of(&pod);
            let used = others.iter().map(|other| request_of(other.summary())).fold(0, i64::saturating_add);
            if requested > 0 && used.saturating_add(requested) > capacity {
                let text = format!(
                    "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
                );
                return Some((reason, text));
            }
        }
        let limit = self.config.max_pods as usize;
        (others.len() >= limit).then(|| {
            let text = format!(
                "Node didn't have enough resource: pods, requested: 1, used: {}, capacity: {limit}",
                others.len()
            );
            ("OutOfpods", text)
        })
    }
}
