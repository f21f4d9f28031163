//! Registers the node and keeps its status and Lease up to date.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::StreamExt;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, NodeStatus};
use kube::{
    Api, Client,
    api::{Patch, PatchParams, PostParams},
};
use kube_ctrl_informer::{Event, Source, decode, seed_for};
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    addresses, cloud,
    drift::{NodeDigest, REQUIRED_LABELS},
    features::set_runtime_features,
    lease::timeout_error,
    machine::MachineInfo,
    object::{self, NodeConditionStatuses, NodeStatusInputs},
    pod_cidrs,
};
use crate::{
    Clock, Result,
    config::{Config, PodFilesMode},
    host::blocking::blocking,
    pod::pressure::NodePressure,
    resources::{
        devices::DeviceManager,
        host_memory::{HostMemory, extend_status_patch},
    },
    seam::{Runtime, RuntimeInfo},
    state::events::{KubeletEventRecorder, Level},
    storage::volumes::{AttachedVolumes, in_use},
};

/// How long the Node watch may lag behind the kubelet's status update before differing conditions count as
/// overwritten by another component. Also limits how often the kubelet rewrites them.
const WATCH_LAG_TOLERANCE: Duration = Duration::from_secs(1);
/// The interval between status checks until the node is ready for the first time.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often a failed status update is retried within one [`Config::status_check`] interval.
const RETRIES_PER_CHECK_INTERVAL: u32 = 10;

/// Maintains the Node object: registration, status updates and Lease renewal.
pub(crate) struct NodeStatusUpdater {
    pub(crate) client: Client,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Arc<Config>,
    pub(crate) machine: MachineInfo,
    pub(crate) clock: Clock,
    pub(crate) events: KubeletEventRecorder,
    /// The current memory, disk and PID pressure conditions.
    pub(crate) pressures: watch::Receiver<NodePressure>,
    pub(crate) local_volumes: crate::storage::volumes::LocalVolumeTracker,
    pub(crate) devices: Arc<DeviceManager>,
    /// Whether the node is shutting down.
    pub(crate) shutting_down: watch::Receiver<bool>,
    pub(crate) attached: AttachedVolumes,
    /// Becomes true once the node is registered and Ready.
    pub(crate) ready: watch::Sender<bool>,
    /// The API server's minor version, once it is known, if the kubelet [follows it](Config::version).
    pub(crate) emulated_minor: watch::Sender<Option<u32>>,
    /// Signaled when the node reaches the API server again after an outage, or when its Node object has
    /// disappeared.
    pub(crate) reconnected: watch::Sender<()>,
}

/// The Node's UID, conditions and pod CIDRs, as last seen by the kubelet's watch.
#[derive(Default)]
struct ObservedNode {
    uid: watch::Sender<Option<String>>,
    conditions: watch::Sender<NodeConditionStatuses>,
    digest: watch::Sender<Option<NodeDigest>>,
    pod_cidrs: watch::Sender<Vec<IpNet>>,
}

/// The Node status as the kubelet last sent or read it, and the digest of what the API server then held.
struct ReportedStatus {
    status: NodeStatus,
    digest: NodeDigest,
}

/// The status that a sync compares the current one with.
enum PreviousStatus {
    /// The status from the last sync, which the API server still holds.
    Cached(ReportedStatus),
    /// A status that has just been read from the API server.
    Fetched(ReportedStatus),
}

impl PreviousStatus {
    fn into_inner(self) -> ReportedStatus {
        match self {
            Self::Cached(status) | Self::Fetched(status) => status,
        }
    }
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    if *sender.borrow() != value {
        sender.send_replace(value);
    }
}

impl NodeStatusUpdater {
    pub(super) fn nodes(&self) -> Api<Node> {
        Api::all(self.client.clone())
    }

    /// Maintains the Node and its Lease until `shutdown` is cancelled.
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let observed = ObservedNode::default();
        let status = self.run_status_loop(self.reconnected.subscribe(), &observed);
        let lease = self.run_lease_loop(observed.uid.subscribe());
        let cidrs = self.sync_pod_cidrs(observed.pod_cidrs.subscribe());
        let all = async { tokio::join!(status, lease, self.watch_node(&observed), cidrs) };
        shutdown.run_until_cancelled(all).await;
    }

    /// Creates the Node object, or updates the labels of an existing one.
    async fn register(&self) -> Result<Node> {
        let nodes = self.nodes();
        // Get the Node before writing it: even a no-op write goes through admission, and an admission webhook
        // may depend on this node.
        match nodes.get_opt(&self.config.node_name).await? {
            Some(node) => self.ensure_labels(node, object::labels(&self.config)).await,
            None => {
                let mut node = object::initial_node(&self.config);
                cloud::annotate(&self.config, &mut node);
                Ok(nodes.create(&PostParams::default(), &node).await?)
            }
        }
    }

    async fn ensure_labels(&self, node: Node, labels: BTreeMap<String, String>) -> Result<Node> {
        let stored = node.metadata.labels.as_ref();
        if labels.iter().all(|(key, value)| stored.and_then(|stored| stored.get(key)) == Some(value)) {
            return Ok(node);
        }
        let patch = json!({"metadata": {"labels": labels}});
        Ok(self.nodes().patch(&self.config.node_name, &PatchParams::default(), &Patch::Merge(&patch)).await?)
    }

    /// Returns the status to compare the current one with. It is read from the API server at the start, and if
    /// the watch shows that another client has changed it.
    async fn previous_status(
        &self,
        reported: Option<ReportedStatus>,
        watched: Option<NodeDigest>,
    ) -> Result<PreviousStatus> {
        let node = match reported {
            Some(reported) if watched.is_none_or(|digest| digest == reported.digest) => {
                return Ok(PreviousStatus::Cached(reported));
            }
            Some(reported) => {
                let mut labels = object::labels(&self.config);
                labels.retain(|key, _| REQUIRED_LABELS.contains(&key.as_str()));
                let node = self.with_timeout(self.nodes().get(&self.config.node_name)).await?;
                let node = self.with_timeout(self.ensure_labels(node, labels)).await?;
                // The watch may only be lagging behind the last update.
                if NodeDigest::of(&node) == reported.digest {
                    return Ok(PreviousStatus::Cached(reported));
                }
                node
            }
            None => {
                let mut node = self.with_timeout(self.register()).await?;
                self.prepare_network(node.spec.take().unwrap_or_default()).await;
                node
            }
        };
        self.events.set_node_uid(node.metadata.uid.clone());
        let digest = NodeDigest::of(&node);
        Ok(PreviousStatus::Fetched(ReportedStatus { status: node.status.unwrap_or_default(), digest }))
    }

    /// Syncs the Node status periodically, and at once when one of its inputs changes.
    async fn run_status_loop(&self, mut reconnected: watch::Receiver<()>, observed: &ObservedNode) {
        self.events.node(&self.config.node_name, Level::Normal, "Starting", "Starting kubelet.".to_owned());

        let mut live = observed.conditions.subscribe();
        let mut pressures = self.pressures.clone();
        let mut devices = self.devices.changes();
        let mut shutting_down = self.shutting_down.clone();
        let mut volumes = self.attached.subscribe_in_use();

        let mut reported: Option<ReportedStatus> = None;
        let mut last_report = Instant::now();
        let mut devices_reported_at = None::<Instant>;
        let mut outage = kube_shared_base::Outage::default();
        let mut wait = self.config.status_check.min(STARTUP_CHECK_INTERVAL);

        loop {
            let watched = *observed.digest.borrow();
            let result = self.sync_node_status(&mut reported, watched, &mut last_report).await;
            kube_ctrl_informer::outage::record(&mut outage, "update the node status", &result);
            match result {
                Ok(ready) => {
                    self.ready.send_replace(ready);
                    // Use the configured status check interval only once the node is ready; until then, check
                    // more often.
                    if ready {
                        wait = self.config.status_check;
                    }
                }
                // The failed update may have been stored after all, so retry soon and start by reading the Node.
                Err(_) => {
                    reported = None;
                    wait = wait.min(self.config.status_check / RETRIES_PER_CHECK_INTERVAL);
                }
            }

            let conditions = reported.as_ref().map(|reported| object::kubelet_conditions(&reported.status));
            // Rate-limit updates for flapping devices to the status check interval.
            let may_report_devices =
                devices_reported_at.is_none_or(|at| at.elapsed() >= self.config.status_check);
            tokio::select! {
                biased;
                () = sleep(wait) => {}
                // The last reported status may no longer match the Node, so read the Node again.
                Ok(()) = reconnected.changed() => reported = None,
                () = wait_until_overwritten(&mut live, conditions) => reported = None,
                // Report pressure immediately, so that no more pods are scheduled here.
                Ok(()) = pressures.changed() => {}
                Ok(()) = shutting_down.changed() => {}
                // A pod cannot start until its volume is reported as in use.
                Ok(()) = volumes.changed() => {}
                Ok(()) = devices.changed(), if may_report_devices => devices_reported_at = Some(Instant::now()),
            }
        }
    }

    /// Updates the Node status if it has changed or the last report is too old. Returns whether the node is ready.
    async fn sync_node_status(
        &self,
        reported: &mut Option<ReportedStatus>,
        watched: Option<NodeDigest>,
        last_report: &mut Instant,
    ) -> Result<bool> {
        let previous = self.previous_status(reported.take(), watched).await?;

        // The API server is asked for its version only together with another request about the Node.
        let should_ask_version = matches!(previous, PreviousStatus::Fetched(_))
            || last_report.elapsed() >= self.config.status_report;
        let ReportedStatus { status: old, digest } = previous.into_inner();

        // Read the generation before listing the volumes, so that one that comes into use meanwhile does not
        // count as reported. If the listing fails, none does.
        let volumes_generation = *self.attached.subscribe_in_use().borrow();
        let inputs = self.collect_status_inputs().await;
        let has_listed_volumes = inputs.volumes_in_use.is_some();

        let mut status = object::status(&self.config, &self.machine, &inputs, &old, self.clock.now());
        HostMemory::read(&self.config).apply_to_status(&mut status);
        cloud::keep_addresses(&self.config, &old, &mut status);

        if self.config.version.is_none()
            && let Some(info) = &mut status.node_info
        {
            info.kubelet_version = match &old.node_info {
                Some(old_info) if !should_ask_version => old_info.kubelet_version.clone(),
                _ => self.follow_server_version().await?,
            };
        }

        // The last known features stay while the runtime does not respond.
        status.runtime_handlers = old.runtime_handlers.clone();
        status.features = old.features.clone();
        if self.config.files == PodFilesMode::Write
            && inputs.runtime.ready
            && let Err(error) = self.with_timeout(set_runtime_features(&*self.runtime, &mut status)).await
        {
            tracing::debug!(%error, "failed to read the runtime's features");
        }

        let is_unchanged = object::without_heartbeats(&old) == object::without_heartbeats(&status);
        if is_unchanged && last_report.elapsed() < self.config.status_report {
            *reported = Some(ReportedStatus { status: old, digest });
            if has_listed_volumes {
                self.attached.mark_reported(volumes_generation);
            }
            return Ok(inputs.is_ready());
        }

        let stored = self.patch_node_status(&old, &status).await?;
        self.attached.observe_node(&stored);
        if has_listed_volumes {
            self.attached.mark_reported(volumes_generation);
        }
        *last_report = Instant::now();
        self.record_status_events(&old, &status);
        *reported = Some(ReportedStatus { status, digest: NodeDigest::of(&stored) });
        Ok(inputs.is_ready())
    }

    /// Sends `status` to the API server, and returns the Node as it was stored.
    async fn patch_node_status(&self, old: &NodeStatus, status: &NodeStatus) -> Result<Node> {
        let nodes = self.nodes();
        let name = &self.config.node_name;
        let mut patch = json!({"status": status});
        extend_status_patch(&self.config, old, &mut patch);

        // Send only the kubelet's own conditions, because its copies of the others may be stale.
        if let Some(conditions) = patch["status"]["conditions"].as_array_mut() {
            conditions
                .retain(|condition| object::KUBELET_CONDITIONS.iter().any(|own| condition["type"] == *own));
        }

        if addresses::is_dual_stack(status) || addresses::is_dual_stack(old) {
            let live = self.with_timeout(nodes.get(name)).await?.status.unwrap_or_default();
            patch["status"]["addresses"] = addresses::replacement_patch(status, &live);
        }
        cloud::adjust_patch(&self.config, old, status, &mut patch);

        self.with_timeout(nodes.patch_status(name, &PatchParams::default(), &Patch::Strategic(&patch))).await
    }

    /// Adopts the API server's version, up to the newest that the kubelet implements, and returns it.
    async fn follow_server_version(&self) -> Result<String> {
        let version = match self.with_timeout(self.client.apiserver_version()).await {
            // A cluster that hides its version must not keep the node from becoming ready.
            Err(crate::Error::Api(error)) if matches!(&*error, kube::Error::Api(status) if status.code == 403) =>
            {
                return Ok(object::newest_version());
            }
            version => version?,
        };

        // Managed clusters append a plus sign.
        let minor: Option<u32> = version.minor.trim_end_matches('+').parse().ok();
        self.emulated_minor.send_replace(minor);
        if minor.is_some_and(|minor| minor > object::NEWEST_MINOR) {
            return Ok(object::newest_version());
        }
        Ok(version.git_version)
    }

    /// Fails a call that takes longer than the interval between Lease renewals.
    async fn with_timeout<T, E: Into<crate::Error>>(
        &self,
        call: impl Future<Output = std::result::Result<T, E>>,
    ) -> Result<T> {
        timeout(self.config.lease_renew, call).await.map_err(|_| timeout_error())?.map_err(Into::into)
    }

    async fn collect_status_inputs(&self) -> NodeStatusInputs {
        let runtime = self.runtime.info().await.unwrap_or_else(|error| RuntimeInfo {
            reason: "ContainerRuntimeUnavailable".to_owned(),
            message: error.to_string(),
            ..RuntimeInfo::default()
        });
        let images = self.runtime.images().list().await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to list the images; the Node reports none");
            Vec::new()
        });
        let pressure = *self.pressures.borrow();
        let volumes_in_use = self.volumes_in_use().await;
        NodeStatusInputs {
            runtime,
            images,
            memory_pressure: pressure.memory,
            disk_pressure: pressure.disk,
            pid_pressure: pressure.pids,
            volume_shortage: self.local_volumes.shortage().map(|shortage| shortage.message.clone()),
            volumes_in_use,
            devices: self.devices.device_counts(),
            shutting_down: *self.shutting_down.borrow(),
        }
    }

    async fn volumes_in_use(&self) -> Option<Vec<String>> {
        if self.config.files == PodFilesMode::Skip {
            return Some(Vec::new());
        }
        let root = self.config.root_dir.clone();
        match blocking(move || in_use(&root)).await {
            Ok(volumes) => Some(volumes),
            Err(error) => {
                tracing::warn!(%error, "failed to list the volumes in use; the Node keeps its previous list");
                None
            }
        }
    }

    /// Watches the Node object for changes by other components, such as pod CIDRs, attached volumes and
    /// extended resources.
    async fn watch_node(&self, observed: &ObservedNode) {
        let source = Source::all::<Node>(self.client.clone(), seed_for(&self.config.node_name));
        let mut events =
            source.fields(format!("metadata.name={}", self.config.node_name)).events(decode::<Node>);

        // Whether a relist has begun that has not yet delivered the Node, although it existed before.
        let mut is_missing = false;
        let mut is_cordoned = false;
        while let Some(event) = events.next().await {
            let (spec, status) = match event {
                Event::Applied(node) => {
                    self.attached.observe_node(&node);
                    observed.digest.send_replace(Some(NodeDigest::of(&node)));
                    send_if_changed(&observed.uid, node.metadata.uid);
                    observed.conditions.send_replace(
                        node.status.as_ref().map(object::kubelet_conditions).unwrap_or_default(),
                    );
                    (node.spec.unwrap_or_default(), node.status)
                }
                // A Node that cannot be deserialized as a whole may still have valid pod CIDRs.
                Event::Unreadable(node) => (node.part("spec"), None),
                Event::Begun => {
                    is_missing = observed.uid.borrow().is_some();
                    continue;
                }
                // etcd was restored from a backup taken before the node joined. Until the node registers
                // again, its pod CIDRs may be assigned to other nodes.
                Event::Listed(_) if is_missing => {
                    self.reconnected.send_replace(());
                    continue;
                }
                _ => continue,
            };
            is_missing = false;

            let was_cordoned = is_cordoned;
            is_cordoned = spec.unschedulable == Some(true);
            if is_cordoned != was_cordoned {
                self.record_state(if is_cordoned { "NodeNotSchedulable" } else { "NodeSchedulable" });
            }

            let cidrs = pod_cidrs::from_spec(spec);
            if !cidrs.is_empty() {
                send_if_changed(&observed.pod_cidrs, cidrs);
            }
            if let Some(status) = status {
                self.sync_extended_resources(&status).await;
            }
        }
    }

    /// Updates `allocatable` to match the extended resources that other components have added to the node's
    /// capacity.
    async fn sync_extended_resources(&self, status: &NodeStatus) {
        let Some(patch) = object::extended_resources_patch(status, &self.devices.device_counts()) else {
            return;
        };

        let name = &self.config.node_name;
        let params = PatchParams::default();
        if let Err(error) = self.nodes().patch_status(name, &params, &Patch::Merge(&patch)).await {
            tracing::warn!(%error, "failed to report extended resources; retrying when the Node changes");
        }
    }
}

/// Waits until the watched conditions differ from the `reported` ones, for example because the node lifecycle
/// controller has set them to `Unknown`.
async fn wait_until_overwritten(
    live: &mut watch::Receiver<NodeConditionStatuses>,
    reported: Option<NodeConditionStatuses>,
) {
    let Some(reported) = reported else { return std::future::pending().await };
    loop {
        if live.borrow().is_empty() || *live.borrow() == reported {
            // Waiting on the watch channel cannot fail, because its sender outlives this future.
            let _ = live.changed().await;
            continue;
        }
        sleep(WATCH_LAG_TOLERANCE).await;
        if *live.borrow() != reported {
            return;
        }
    }
}
