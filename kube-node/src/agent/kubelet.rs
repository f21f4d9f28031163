//! The kubelet's public type.

mod components;
mod run;

use std::sync::Arc;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube_shared_telemetry::trace::{Process, Tracer};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::manifest;
use crate::{
    Clock, Result,
    api::{
        podsapi::{PodRegistry, ProtobufEncoder},
        server::{AllowedClients, KubeletServer},
    },
    config::{Config, PodFilesMode},
    resources::{cgroups, claims::DraManager, resource_managers::ResourceManager},
    seam::{Runtime, ShutdownSource, StoragePlugin},
    state::{metrics::KubeletMetrics, pod_table::PodTable},
    storage::volumes::{AttachedVolumes, LocalVolumes, StoragePlugins},
};

/// A kubelet, which runs the pods that are bound to one node.
///
/// The kubelet registers the Node, maintains its status and Lease, and runs one worker per pod. Dropping it
/// or shutting it down leaves containers running, and the next kubelet on the same runtime adopts them.
///
/// # Example
/// A simulated node with a static pod:
///
/// ```
/// use std::sync::Arc;
/// use kube_node::seam::Runtime;
/// use kube_node::{Clock, Config, Kubelet, PodFilesMode, runtime::fake::FakeRuntime};
/// # use futures::StreamExt;
/// # use tokio_util::sync::CancellationToken;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let store = std::sync::Arc::new(kube_store::MemoryStore::new());
/// # let server = kube_api::ApiServer::builder(store).build().await?;
/// # let client = kube::Client::new(server.as_user(kube_api::User::admin()), "default");
/// let clock = Clock::system();
/// let runtime = Arc::new(FakeRuntime::new(clock, vec!["10.1.0.0/24".parse()?]));
/// let config = Config { node_name: "n1".into(), files: PodFilesMode::Skip, ..Config::default() };
/// let pod = serde_json::from_str(
///     r#"{"metadata": {"name": "web"}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}}"#,
/// )?;
/// let kubelet = Kubelet::new(client, runtime.clone(), Vec::new(), clock, config)?.with_static_pods([pod])?;
///
/// let mut events = runtime.events();
/// tokio::spawn(kubelet.run(CancellationToken::new()));
/// tokio::time::timeout(std::time::Duration::from_secs(60), events.next()).await?;
/// assert_eq!(runtime.sandboxes(&Default::default()).await?[0].pod.name, "web-n1");
/// # Ok(())
/// # }
/// ```
///
/// # Node isolation
/// ConfigMap, Secret, projected and downward API volumes are always read-only in containers, regardless of
/// the mount's settings. In volumes that containers can write to, the kubelet trusts no file name, symlink or
/// file type. [`Config::root_dir`] is inaccessible to other users of the host.
///
/// # What the kubelet removes
/// The kubelet removes only what it created, and records its pods in `owners/` under [`Config::root_dir`]. It
/// leaves alone another kubelet's directories, logs and sockets, and its sandboxes in a
/// [shared](crate::seam::RuntimeCapabilities::shared) runtime.
///
/// # Static pods
/// Manifests in [`Config::static_pod_path`] and pods from [`Kubelet::with_static_pods`] run with or without an
/// API server, where each appears as a mirror pod. Changing a manifest replaces its pods, and removing it
/// terminates them. An invalid manifest leaves its pods unchanged and is reported as a node event. Deleting a
/// mirror pod does not stop the static pod. A restarted kubelet keeps a mirror pod's readiness until a probe
/// reports otherwise.
///
/// # Releasing a pod's resources
/// A pod's host ports, devices, CPU and memory are released when its containers have exited, even if the pod
/// was force-deleted from the API server earlier. The next pod waits for them, and an event reports the wait.
/// If a pod's worker panics, it is restarted with backoff, without affecting the containers.
///
/// # When pod status is reported
/// Status changes are reported immediately, with one exception: while a pod is starting, or stopping after
/// its deletion, updates are held back for half a second unless an error occurs. A pod that starts quickly
/// therefore never appears as `ContainerCreating`, and costs one write instead of two.
///
/// The Node status is checked every [`Config::status_check`], and restored if another client has changed it.
///
/// # Graceful node shutdown
/// A node shutdown kills the pods, unless [`Config::shutdown_grace`] gives them a grace period and the
/// kubelet has a shutdown source ([`Kubelet::with_shutdown_source`]): either the application's own trigger
/// ([`ShutdownSwitch`](crate::ShutdownSwitch)) or systemd-logind. The shutdown is then delayed until the API
/// server has the pods' final status. Static pods run again after the reboot, and
/// [`Config::shutdown_policy`] says whether the others do. [`stop_pods`](crate::stop_pods) needs no kubelet.
pub struct Kubelet {
    client: Client,
    runtime: Arc<dyn Runtime>,
    plugins: StoragePlugins,
    local: Option<LocalVolumes>,
    config: Arc<Config>,
    clock: Clock,
    pub(super) table: PodTable,
    /// Whether the node is registered and Ready.
    ready: watch::Sender<bool>,
    /// Signals that the API server can be reached again after an outage.
    reconnected: watch::Sender<()>,
    attached: AttachedVolumes,
    /// The static pods supplied by the embedding application.
    static_pods: Vec<Arc<Pod>>,
    /// The source of node shutdown notifications.
    shutdown_source: Option<Arc<dyn ShutdownSource>>,
    /// The pods for the Pods API, if it is served.
    pod_registry: Option<Arc<PodRegistry>>,
    /// The API server's minor version, if the kubelet follows it.
    emulated_minor: watch::Sender<Option<u32>>,
    claims: Arc<DraManager>,
    resource_manager: Arc<ResourceManager>,
    metrics: KubeletMetrics,
    pub(super) tracer: Tracer,
}

impl std::fmt::Debug for Kubelet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Kubelet").field("config", &self.config).finish_non_exhaustive()
    }
}

fn new_tracer(config: &Config, clock: Clock) -> Result<Tracer> {
    let Some(tracing) = &config.tracing else { return Ok(Tracer::default()) };
    let mut process = Process::new("kubelet", clock);
    process.attributes.push(("host.name", config.node_name.clone()));
    Tracer::new(tracing, process).map_err(|error| crate::Error::Invalid(format!("tracing.{error}")))
}

impl Kubelet {
    /// Creates a kubelet without starting it. Fails with `Invalid` if the configuration is invalid or does not
    /// suit the host, or if the DRA claim checkpoint of an earlier kubelet cannot be read.
    pub fn new(
        client: Client,
        runtime: Arc<dyn Runtime>,
        plugins: Vec<Arc<dyn StoragePlugin>>,
        clock: Clock,
        config: Config,
    ) -> Result<Self> {
        config.validate()?;
        cgroups::check_host(&config)?;

        // The checkpoints are read here and not in `run`, which has no way to report an error.
        let resource_manager = Arc::new(ResourceManager::open(&config)?);
        let checkpoint_dir = match config.files {
            PodFilesMode::Write => Some(config.root_dir.as_path()),
            PodFilesMode::Skip => None,
        };
        let claims = Arc::new(DraManager::open(client.clone(), checkpoint_dir)?);

        Ok(Self {
            tracer: new_tracer(&config, clock)?,
            client,
            runtime,
            plugins: StoragePlugins::new(plugins),
            local: None,
            config: Arc::new(config),
            clock,
            table: PodTable::default(),
            ready: watch::Sender::new(false),
            reconnected: watch::Sender::default(),
            attached: AttachedVolumes::default(),
            static_pods: Vec::new(),
            shutdown_source: None,
            pod_registry: None,
            emulated_minor: watch::Sender::default(),
            claims,
            resource_manager,
            metrics: KubeletMetrics::default(),
        })
    }

    /// Adds static pods, which run independently of the API server and get mirror pods like those in
    /// [`Config::static_pod_path`]. They take precedence over a manifest's pod of the same name, and run
    /// until a later kubelet is started without them.
    ///
    /// Fails with `Invalid` if a pod fails static pod validation.
    pub fn with_static_pods(mut self, pods: impl IntoIterator<Item = Pod>) -> Result<Self> {
        for pod in pods {
            self.static_pods.push(Arc::new(manifest::embedded_static_pod(pod, &self.config.node_name)?));
        }
        Ok(self)
    }

    /// Enables graceful node shutdown with notifications from `source`. During a shutdown the node reports
    /// NotReady, starts no new pods, and terminates its pods in priority order within
    /// [`Config::shutdown_grace`]. `source` is not used if no grace period is configured.
    #[must_use]
    pub fn with_shutdown_source(self, source: Arc<dyn ShutdownSource>) -> Self {
        Self { shutdown_source: Some(source), ..self }
    }

    /// Adds local volumes as a storage plugin. A provisioner can create and delete them through
    /// [`server`](Self::server), with `PUT` and `DELETE` on `/volumes/NAME`. A deleted volume goes to the
    /// [trash](LocalVolumes::move_to_trash), which is served at `/trash`, unless the request has `erase=true`.
    #[must_use]
    pub fn with_local_volumes(self, volumes: LocalVolumes) -> Self {
        self.plugins.add(Arc::new(volumes.clone()));
        Self { local: Some(volumes), ..self }
    }

    /// Serves the gRPC Pods API, unless the node is simulated. `encoder` turns a pod into
    /// `application/vnd.kubernetes.protobuf`, whose schemas belong to the API server, or returns `None` if it cannot.
    #[must_use]
    pub fn with_pods_api(self, encoder: ProtobufEncoder) -> Self {
        if self.config.files == PodFilesMode::Skip {
            return self;
        }
        Self { pod_registry: Some(Arc::new(PodRegistry::new(encoder))), ..self }
    }

    /// Returns a watch channel that reports whether the node is registered and Ready.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Returns the kubelet's HTTP server for this node's pods, which serves the clients in `allowed`.
    pub fn server(&self, allowed: AllowedClients) -> KubeletServer {
        let server = KubeletServer::new(Arc::clone(&self.runtime), self.clock, allowed)
            .with_tracer(self.tracer.clone());
        server.with_kubelet(
            self.table.clone(),
            Arc::clone(&self.config),
            self.metrics.clone(),
            &self.client,
            self.plugins.clone(),
            self.local.clone(),
        )
    }

    /// Runs the kubelet until `shutdown` is cancelled. Containers keep running afterwards.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        // An async function is compiled in the crate that polls it. Boxing the future here compiles it once,
        // in this crate.
        Box::pin(self.run_components(shutdown))
    }
}
