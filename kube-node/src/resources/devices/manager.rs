//! The device manager, which tracks device plugins and device allocations.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::StreamExt;
use k8s_openapi::api::core::v1::{Container, Pod};
use kube_node_host::files::{read_json, write_json};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{net::UnixListener, sync::watch};
use tokio_util::task::AbortOnDropHandle;

use super::{
    allocation::{ContainerDevices, DeviceAllocation},
    messages::{DevicePluginOptions, HEALTHY, ListAndWatchResponse, RegisterRequest, VERSION},
    name::is_extended_resource_name,
    plugin::DevicePluginClient,
    registration,
    selection::{DeviceInfo, select_devices},
    topology::align,
};
use crate::{
    Error, Result,
    host::{blocking::blocking, node_set::NodeSet},
    pod::{
        quantity,
        spec::extended_requests,
        uid::{PodUid, uid_of},
    },
};

/// The checkpoint file that persists device allocations across kubelet restarts.
const CHECKPOINT_FILE: &str = "devices.json";
/// The delay before retrying to listen for plugin registrations.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long the devices of a disconnected plugin stay in the node's capacity, as upstream.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(300);

/// The state of an extended resource that a device plugin provides or once provided.
#[derive(Debug, Default)]
pub(super) struct DevicePluginResource {
    pub(super) devices: BTreeMap<String, DeviceInfo>,
    plugin: Option<(DevicePluginClient, DevicePluginOptions)>,
    /// The generation of the current registration. Updates from older registrations are ignored.
    generation: u64,
    /// The task that consumes the plugin's `ListAndWatch` stream.
    _watch_task: Option<AbortOnDropHandle<()>>,
}

/// Device allocations by pod UID and container name.
pub(super) type PodDevices = BTreeMap<PodUid, BTreeMap<String, Vec<DeviceAllocation>>>;

/// The contents of the device checkpoint file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct DeviceCheckpoint {
    resources: Vec<String>,
    grants: PodDevices,
}

#[derive(Debug, Default)]
pub(super) struct DeviceManagerState {
    pub(super) resources: BTreeMap<String, DevicePluginResource>,
    pub(super) allocations: PodDevices,
}

/// Manages a node's device plugins and their allocations to containers.
#[derive(Debug)]
pub(crate) struct DeviceManager {
    dir: PathBuf,
    pub(super) state: Mutex<DeviceManagerState>,
    /// Held while allocating devices to a pod, so that no device is allocated twice, and while writing the
    /// checkpoint.
    allocation_lock: tokio::sync::Mutex<()>,
    changed: watch::Sender<()>,
}

impl DeviceManager {
    /// Creates the device manager for the kubelet's `root` directory, restoring allocations from the checkpoint.
    pub(crate) fn open(root: &Path) -> Self {
        let dir = root.join("device-plugins");
        let saved = read_json::<DeviceCheckpoint>(&dir.join(CHECKPOINT_FILE)).unwrap_or_else(|error| {
            tracing::error!(%error, "failed to read the device checkpoint");
            None
        });
        let saved = saved.unwrap_or_default();
        let resources =
            saved.resources.into_iter().map(|name| (name, DevicePluginResource::default())).collect();
        let state = Mutex::new(DeviceManagerState { resources, allocations: saved.grants });
        Self { dir, state, allocation_lock: tokio::sync::Mutex::default(), changed: watch::Sender::new(()) }
    }

    /// Serves device plugin registrations. Never returns.
    pub(crate) async fn serve(self: &Arc<Self>) {
        loop {
            match self.listen().await {
                Ok(listener) => registration::serve(self, listener).await,
                Err(error) => tracing::warn!(%error, "failed to listen for device plugin registrations"),
            }
            // Retry, because the failure may be temporary, such as a full disk.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn listen(&self) -> Result<UnixListener> {
        let dir = self.dir.clone();
        let make =
            move || std::fs::create_dir_all(&dir).map_err(Error::io(format!("create {}", dir.display())));
        blocking(make).await?;
        registration::listen(&self.dir)
    }

    /// Subscribes to changes of the devices or their health.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns the total and healthy device counts of each resource.
    pub(crate) fn device_counts(&self) -> BTreeMap<String, [usize; 2]> {
        let count = |entry: &DevicePluginResource| {
            let healthy = entry.devices.values().filter(|device| device.is_healthy).count();
            [entry.devices.len(), healthy]
        };
        self.state.lock().resources.iter().map(|(name, entry)| (name.clone(), count(entry))).collect()
    }

    /// Handles a plugin's `Register` request, and starts watching its devices.
    pub(super) async fn register(self: &Arc<Self>, request: RegisterRequest) -> Result<()> {
        let RegisterRequest { version, endpoint, resource, .. } = request;
        if version != VERSION {
            return Err(Error::Invalid(format!(
                "requested API version {version:?} is not supported by kubelet. Supported version is {VERSION:?}"
            )));
        }
        if !is_extended_resource_name(&resource) {
            return Err(Error::Invalid(format!("the ResourceName {resource:?} is invalid")));
        }
        // A plugin's socket must be in the same directory as the kubelet's.
        if endpoint.is_empty() || endpoint.contains('/') || endpoint == registration::SOCKET {
            return Err(Error::Invalid(format!("the endpoint {endpoint:?} is not the name of a socket")));
        }
        let plugin = DevicePluginClient::connect(&self.dir.join(&endpoint)).await?;
        // As upstream, the options in the request are ignored. Many plugins leave them empty.
        self.add_plugin(resource, &plugin, plugin.options().await?);
        Ok(())
    }

    pub(super) fn add_plugin(
        self: &Arc<Self>,
        resource: String,
        plugin: &DevicePluginClient,
        options: DevicePluginOptions,
    ) {
        tracing::info!(resource, "device plugin registered");
        {
            let mut state = self.state.lock();
            let entry = state.resources.entry(resource.clone()).or_default();
            entry.plugin = Some((plugin.clone(), options));
            entry.generation += 1;
            let watch_task = watch_devices(Arc::downgrade(self), resource, entry.generation, plugin.clone());
            entry._watch_task = Some(AbortOnDropHandle::new(tokio::spawn(watch_task)));
        }
        // Write the checkpoint in the background, so that registration does not wait for allocations in progress.
        self.save_in_background();
    }

    /// Applies a plugin's device list. `None` means that the plugin has disconnected, which marks its devices
    /// unhealthy.
    fn update(&self, resource: &str, registration: u64, list: Option<ListAndWatchResponse>) {
        let mut state = self.state.lock();
        let entry = state.resources.get_mut(resource).filter(|entry| entry.generation == registration);
        let Some(entry) = entry else { return };
        let before = entry.devices.clone();
        match list {
            Some(list) => entry.devices = devices_from_list(list),
            None => {
                entry.plugin = None;
                entry.devices.values_mut().for_each(|device| device.is_healthy = false);
            }
        }
        if entry.devices != before {
            self.changed.send_replace(());
        }
    }

    /// Allocates the devices that a new pod requests. An error is the reason for rejecting the pod.
    pub(crate) async fn admit(&self, pod: &Pod) -> Result<()> {
        self.admit_aligned(pod, &BTreeMap::new()).await
    }

    /// Like `admit`, but takes each container's devices from its NUMA nodes in `affinities` first.
    pub(crate) async fn admit_aligned(
        &self,
        pod: &Pod,
        affinities: &BTreeMap<String, NodeSet>,
    ) -> Result<()> {
        let requests = self.device_requests(pod);
        if requests.is_empty() {
            return Ok(());
        }
        let _guard = self.allocation_lock.lock().await;
        let uid = PodUid::of(pod);
        // Discard any allocation from a previous kubelet that exited before it could report the pod's status.
        self.state.lock().allocations.remove(&uid);
        let mut grants = BTreeMap::<String, Vec<DeviceAllocation>>::new();
        let mut reusable = BTreeMap::<String, BTreeSet<String>>::new();
        for (container, is_regular_init, resource, size) in requests {
            let reusable = reusable.entry(resource.clone()).or_default();
            let grant = self
                .allocate(&resource, size, reusable, affinities.get(&container).copied(), &grants)
                .await?;
            match is_regular_init {
                true => reusable.extend(grant.ids.iter().cloned()),
                false => reusable.retain(|id| !grant.ids.contains(id)),
            }
            grants.entry(container).or_default().push(grant);
        }
        self.state.lock().allocations.insert(uid.clone(), grants);
        let saved = self.save().await;
        if saved.is_err() {
            // Roll back the allocation if the checkpoint cannot be written, since the next kubelet would
            // allocate the same devices to other pods.
            self.state.lock().allocations.remove(&uid);
        }
        saved
    }

    /// Lists a pod's device plugin requests as `(container, is_regular_init_container, resource, count)`.
    pub(super) fn device_requests(&self, pod: &Pod) -> Vec<(String, bool, String, usize)> {
        let state = self.state.lock();
        let spec = pod.spec.iter();
        let containers = spec.flat_map(|spec| {
            let init = spec.init_containers.iter().flatten();
            let init = init.map(|c| (c, c.restart_policy.as_deref() != Some("Always")));
            init.chain(spec.containers.iter().map(|c| (c, false)))
        });
        let requests_of = |(container, is_regular_init): (&Container, bool)| {
            let limits = container.resources.iter().flat_map(|r| r.limits.iter().flatten());
            let is_claimed =
                |name: &str| extended_requests(pod, container).any(|mapping| mapping.resource_name == name);
            let plugin_limits =
                limits.filter(|(name, _)| state.resources.contains_key(*name) && !is_claimed(name));
            let requests = plugin_limits.filter_map(|(name, amount)| {
                let size = usize::try_from(quantity::value(amount)).ok().filter(|size| *size > 0)?;
                Some((container.name.clone(), is_regular_init, name.clone(), size))
            });
            requests.collect::<Vec<_>>()
        };
        containers.flat_map(requests_of).collect()
    }

    async fn allocate(
        &self,
        resource: &str,
        size: usize,
        reusable: &BTreeSet<String>,
        affinity: Option<NodeSet>,
        own: &BTreeMap<String, Vec<DeviceAllocation>>,
    ) -> Result<DeviceAllocation> {
        let (mut free, plugin) = self.available_devices(resource, reusable, own);
        let required = align(&mut free, reusable, affinity, size);
        let unavailable = || {
            let free = free.len();
            Error::Failed(format!(
                "Allocate failed due to requested number of devices unavailable for {resource}. Requested: {size}, Available: {free}, which is unexpected"
            ))
        };
        let (plugin, options) = plugin.ok_or_else(unavailable)?;
        let mut ids = select_devices(&free, &required, size).ok_or_else(unavailable)?;
        let reused: Vec<String> = ids.iter().filter(|id| required.contains(*id)).cloned().collect();
        if options.get_preferred_allocation_available && reused.len() < size {
            let available = free.keys().cloned().collect();
            let preferred = plugin.preferred_allocation(available, reused.clone(), size).await?;
            let candidates = reused.into_iter().chain(preferred).chain(ids);
            let mut seen = BTreeSet::new();
            ids =
                candidates.filter(|id| free.contains_key(id) && seen.insert(id.clone())).take(size).collect();
        }
        let allocation = plugin.allocate(ids.clone()).await;
        let allocate_failed =
            |error: Error| Error::Failed(format!("Allocate failed due to {error}, which is unexpected"));
        Ok(DeviceAllocation::new(resource, ids, allocation.map_err(allocate_failed)?, options))
    }

    /// Returns the healthy devices that are unallocated or reusable from the same pod's init containers, and
    /// the resource's plugin.
    fn available_devices(
        &self,
        resource: &str,
        reusable: &BTreeSet<String>,
        own: &BTreeMap<String, Vec<DeviceAllocation>>,
    ) -> (BTreeMap<String, DeviceInfo>, Option<(DevicePluginClient, DevicePluginOptions)>) {
        let state = self.state.lock();
        let Some(entry) = state.resources.get(resource) else { return Default::default() };
        let all = state.allocations.values().chain([own]).flat_map(BTreeMap::values).flatten();
        let taken: BTreeSet<&String> =
            all.filter(|grant| grant.resource == resource).flat_map(|grant| &grant.ids).collect();
        let is_free = |(id, device): &(&String, &DeviceInfo)| {
            device.is_healthy && (!taken.contains(id) || reusable.contains(*id))
        };
        let free = entry.devices.iter().filter(is_free).map(|(id, device)| (id.clone(), device.clone()));
        (free.collect(), entry.plugin.clone())
    }

    /// Returns whether a pod must wait for devices held by deleted or terminal pods. `is_active` reports
    /// whether a pod is still active.
    pub(crate) fn is_blocked_by_terminating_pods(&self, pod: &Pod, is_active: impl Fn(&str) -> bool) -> bool {
        // Count the devices needed by init containers and by app containers separately, because app
        // containers reuse those of init containers.
        let mut amounts = BTreeMap::<String, [usize; 2]>::new();
        for (_, is_regular_init, resource, size) in self.device_requests(pod) {
            let [before, while_running] = amounts.entry(resource).or_default();
            match is_regular_init {
                true => *before = size.max(*before),
                false => *while_running += size,
            }
        }
        let is_held = |resource: &str| {
            let state = self.state.lock();
            let has_some = |grants: &BTreeMap<String, Vec<DeviceAllocation>>| {
                grants.values().flatten().any(|grant| grant.resource == resource)
            };
            state.allocations.iter().any(|(uid, grants)| has_some(grants) && !is_active(uid.as_str()))
        };
        amounts.into_iter().any(|(resource, [before, while_running])| {
            let (free, _) = self.available_devices(&resource, &BTreeSet::new(), &BTreeMap::new());
            free.len() < before.max(while_running) && is_held(&resource)
        })
    }

    /// Releases the devices of a terminated pod.
    pub(crate) fn release(self: &Arc<Self>, pod_uid: &str) {
        let taken = self.state.lock().allocations.remove(pod_uid);
        if taken.is_some() {
            self.save_in_background();
        }
    }

    /// Releases the devices of pods that no longer exist.
    pub(crate) fn retain(self: &Arc<Self>, exists: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        let before = state.allocations.len();
        state.allocations.retain(|uid, _| exists(uid.as_str()));
        if state.allocations.len() != before {
            self.save_in_background();
        }
    }

    /// Returns a container's device allocations, after calling `PreStartContainer` on the plugins that require it.
    /// A pod that was admitted before its plugin first registered is allocated its devices now.
    pub(crate) async fn prepare_container_start(
        &self,
        pod: &Pod,
        container: &str,
    ) -> Result<ContainerDevices> {
        let pod_uid = uid_of(pod);
        if !self.state.lock().allocations.contains_key(pod_uid) {
            self.admit(pod).await?;
        }
        let (grants, pre_start_calls) = {
            let state = self.state.lock();
            let grants = state
                .allocations
                .get(pod_uid)
                .and_then(|pod| pod.get(container))
                .cloned()
                .unwrap_or_default();
            let needs_pre_start = |grant: &DeviceAllocation| {
                let plugin = state.resources.get(&grant.resource).and_then(|entry| entry.plugin.clone());
                let needs_pre_start =
                    plugin.as_ref().map_or(grant.pre_start, |(_, options)| options.pre_start_required);
                needs_pre_start.then(|| (grant.resource.clone(), plugin, grant.ids.clone()))
            };
            let pre_start_calls: Vec<_> = grants.iter().filter_map(needs_pre_start).collect();
            (grants, pre_start_calls)
        };
        for (resource, plugin, ids) in pre_start_calls {
            let gone = || Error::Unavailable { what: "device plugin", reason: format!("of {resource}") };
            let (plugin, _) = plugin.ok_or_else(gone)?;
            plugin.pre_start(ids).await?;
        }
        Ok(ContainerDevices(grants))
    }

    /// Writes the checkpoint in the background, once no allocation is in progress.
    fn save_in_background(self: &Arc<Self>) {
        let this = Arc::clone(self);
        tokio::spawn(async move {
            let _guard = this.allocation_lock.lock().await;
            if let Err(error) = this.save().await {
                tracing::warn!(%error, "failed to write the device checkpoint: allocations will be lost on restart");
            }
        });
    }

    async fn save(&self) -> Result<()> {
        let saved = {
            let state = self.state.lock();
            DeviceCheckpoint {
                resources: state.resources.keys().cloned().collect(),
                grants: state.allocations.clone(),
            }
        };
        let path = self.dir.join(CHECKPOINT_FILE);
        let write = move || write_json(&path, &saved).map_err(Error::io(format!("write {}", path.display())));
        blocking(write).await
    }
}

/// Consumes a plugin's `ListAndWatch` stream until the plugin disconnects, is replaced, or the manager is dropped.
async fn watch_devices(
    owner: Weak<DeviceManager>,
    resource: String,
    registration: u64,
    plugin: DevicePluginClient,
) {
    let update = |list| {
        if let Some(owner) = owner.upgrade() {
            owner.update(&resource, registration, list);
        }
    };
    match plugin.list_and_watch().await {
        Ok(mut lists) => {
            while let Some(Ok(list)) = lists.next().await {
                update(Some(list));
            }
        }
        Err(error) => tracing::warn!(resource, %error, "device plugin ListAndWatch failed"),
    }
    tracing::info!(resource, "device plugin disconnected");
    update(None);
    // A new registration cancels this task.
    tokio::time::sleep(STOP_GRACE_PERIOD).await;
    update(Some(ListAndWatchResponse::default()));
}

fn devices_from_list(list: ListAndWatchResponse) -> BTreeMap<String, DeviceInfo> {
    let device = |device: super::messages::Device| {
        let nodes =
            device.topology.into_iter().flat_map(|topology| topology.nodes).map(|node| node.id).collect();
        (device.id, DeviceInfo { is_healthy: device.health == HEALTHY, numa_nodes: nodes })
    };
    list.devices.into_iter().map(device).collect()
}
