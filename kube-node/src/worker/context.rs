//! The dependencies that all pod workers of a node share.

use std::{net::IpAddr, path::Path, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube_node_host::resolv;
use kube_shared_telemetry::trace::Tracer;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    Clock,
    api::podsapi::PodRegistry,
    config::{Config, PodFilesMode},
    container::{image::ImagePullManager, ownership::PodOwnershipRecords},
    pod::{
        downward_api::DownwardApiContext, packed::CompressionDictionary, pressure::NodePressure,
        spec::host_network, status::PodStatusContext,
    },
    resources::{
        claims::DraManager, container_manager::ContainerManager, devices::DeviceManager,
        host_memory::HostMemory,
    },
    seam::{DnsConfig, Runtime},
    state::{
        events::KubeletEventRecorder, metrics::KubeletMetrics, objects::ReferencedObjectManager,
        pod_data::PodDataLimiter, termination_stages::PodTerminationTracker,
    },
    storage::volumes::{LocalVolumeTracker, VolumeManager},
};

/// The dependencies that all pod workers share.
pub(crate) struct PodWorkerContext {
    pub(crate) client: Client,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Arc<Config>,
    pub(crate) clock: Clock,
    pub(crate) tracer: Tracer,
    pub(crate) events: KubeletEventRecorder,
    pub(crate) objects: ReferencedObjectManager,
    pub(crate) limiter: PodDataLimiter,
    pub(crate) volumes: VolumeManager,
    pub(crate) local_volumes: LocalVolumeTracker,
    pub(crate) status_context: PodStatusContext,
    /// The source of jitter. It is seeded from the configuration, so that a run can be repeated.
    pub(crate) random: Mutex<fastrand::Rng>,
    pub(crate) pressures: watch::Receiver<NodePressure>,
    pub(crate) devices: Arc<DeviceManager>,
    /// Whether the node is registered and Ready.
    pub(crate) node_ready: watch::Receiver<bool>,
    /// Whether the node is shutting down.
    pub(crate) shutting_down: watch::Receiver<bool>,
    /// The API server's minor version, if the kubelet follows it.
    pub(crate) emulated_minor: watch::Receiver<Option<u32>>,
    pub(crate) stages: PodTerminationTracker,
    /// The pods for the Pods API, if it is served.
    pub(crate) pod_registry: Option<Arc<PodRegistry>>,
    pub(crate) metrics: KubeletMetrics,
    /// The dictionary against which idle pods are compressed.
    pub(crate) dictionary: CompressionDictionary,
    pub(crate) claims: Arc<DraManager>,
    pub(crate) container_manager: ContainerManager,
    pub(crate) ownership: PodOwnershipRecords,
    pub(crate) pulls: ImagePullManager,
}

impl PodWorkerContext {
    /// Returns the values that the downward API can refer to.
    pub(crate) fn downward_api(&self, pod_ips: Vec<IpAddr>) -> DownwardApiContext {
        let manager = &self.container_manager;
        let mut allocatable =
            crate::node::allocatable(&self.config, manager.capacity, manager.memory_enforcement);
        HostMemory::read(&self.config).apply_to_allocatable(&mut allocatable);

        DownwardApiContext {
            node_name: self.config.node_name.clone(),
            node_ips: self.status_context.node_ips.clone(),
            pod_ips,
            allocatable,
        }
    }

    /// Returns the part of the node's current `resolv.conf` that the pod can use.
    pub(crate) fn host_dns(&self, pod: &Pod) -> DnsConfig {
        let Config { resolv_conf, cluster_dns, files, .. } = &*self.config;
        match files {
            PodFilesMode::Skip => DnsConfig::default(),
            PodFilesMode::Write if host_network(pod) => resolv::read(resolv_conf),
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
}
