//! The device manager, which tracks device plugins and device allocations.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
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
    selection::DeviceInfo,
};
use crate::{
    Error, Result,
    host::blocking::blocking,
    pod::uid::{PodUid, uid_of},
};

/// The checkpoint file that persists device allocations across kubelet restarts.
const CHECKPOINT_FILE: &str = "devices.json";
/// The delay before retrying to listen for plugin registrations.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long the devices of a disconnected plugin stay in the node's capacity, as upstream.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(300);

/// Manages a node's device plugins and their allocations to containers.
#[derive(Debug)]
pub(crate) struct DeviceManager {
    dir: PathBuf,
    pub(super) state: Mutex<DeviceManagerState>,
    /// Held while allocating devices to a pod, so that no device is allocated twice, and while writing the
    /// checkpoint.
    pub(super) allocation_lock: tokio::sync::Mutex<()>,
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
pub(super) struct DeviceManagerState {
    pub(super) resources: BTreeMap<String, DevicePluginResource>,
    pub(super) allocations: PodDevices,
}

/// The state of an extended resource that a device plugin provides or once provided.
#[derive(Debug, Default)]
pub(super) struct DevicePluginResource {
    pub(super) devices: BTreeMap<String, DeviceInfo>,
    /// The resource's plugin, while it is connected.
    pub(super) plugin: Option<RegisteredPlugin>,
    /// The generation of the current registration. Updates from older registrations are ignored.
    generation: u64,
    /// The task that consumes the plugin's `ListAndWatch` stream.
    _watch_task: Option<AbortOnDropHandle<()>>,
}

#[derive(Debug, Clone)]
pub(super) struct RegisteredPlugin {
    pub(super) client: DevicePluginClient,
    pub(super) options: DevicePluginOptions,
}

/// A pod's device allocations by container name.
pub(super) type AllocationsByContainer = BTreeMap<String, Vec<DeviceAllocation>>;
/// Device allocations by pod UID.
pub(super) type PodDevices = BTreeMap<PodUid, AllocationsByContainer>;

/// The contents of the device checkpoint file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct DeviceCheckpoint {
    resources: Vec<String>,
    grants: PodDevices,
}

/// A `PreStartContainer` call that is due. The plugin is `None` if it is not connected.
struct PreStartCall {
    resource: String,
    plugin: Option<DevicePluginClient>,
    ids: Vec<String>,
}

impl DeviceManager {
    /// Creates the device manager for the kubelet's `root` directory, restoring allocations from the checkpoint.
    pub(crate) fn open(root: &Path) -> Self {
        let dir = root.join("device-plugins");
        let saved = match read_json::<DeviceCheckpoint>(&dir.join(CHECKPOINT_FILE)) {
            Ok(saved) => saved.unwrap_or_default(),
            Err(error) => {
                tracing::error!(%error, "failed to read the device checkpoint; starting without allocations");
                DeviceCheckpoint::default()
            }
        };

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
                Err(error) => tracing::warn!(%error, "failed to listen for device plugins, retrying"),
            }
            // Retry, because the failure may be temporary, such as a full disk.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn listen(&self) -> Result<UnixListener> {
        let dir = self.dir.clone();
        blocking(move || {
            std::fs::create_dir_all(&dir).map_err(Error::io(format!("create {}", dir.display())))
        })
        .await?;
        registration::listen(&self.dir)
    }

    /// Subscribes to changes of the devices or their health.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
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
        let options = plugin.options().await?;
        self.add_plugin(resource, &plugin, options);
        Ok(())
    }

    /// Makes `plugin` the provider of a resource, in place of any earlier one.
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
            entry.plugin = Some(RegisteredPlugin { client: plugin.clone(), options });
            entry.generation += 1;

            let watch = DeviceWatch { manager: Arc::downgrade(self), resource, generation: entry.generation };
            entry._watch_task = Some(AbortOnDropHandle::new(tokio::spawn(watch.run(plugin.clone()))));
        }
        // Write the checkpoint in the background, so that registration does not wait for allocations in progress.
        self.save_in_background();
    }

    /// Releases the devices of a terminated pod.
    pub(crate) fn release(self: &Arc<Self>, pod_uid: &str) {
        let released = self.state.lock().allocations.remove(pod_uid);
        if released.is_some() {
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

        // The calls are collected first, because the lock cannot be held while they run.
        let (allocations, calls) = {
            let state = self.state.lock();
            let allocations = state.container_allocations(pod_uid, container);
            (allocations.to_vec(), state.pre_start_calls(allocations))
        };
        for PreStartCall { resource, plugin, ids } in calls {
            let Some(plugin) = plugin else {
                return Err(Error::Unavailable { what: "device plugin", reason: format!("of {resource}") });
            };
            plugin.pre_start(ids).await?;
        }
        Ok(ContainerDevices(allocations))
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

    /// Writes the checkpoint. The caller must hold `allocation_lock`.
    pub(super) async fn save(&self) -> Result<()> {
        let checkpoint = {
            let state = self.state.lock();
            DeviceCheckpoint {
                resources: state.resources.keys().cloned().collect(),
                grants: state.allocations.clone(),
            }
        };
        let path = self.dir.join(CHECKPOINT_FILE);
        blocking(move || {
            write_json(&path, &checkpoint).map_err(Error::io(format!("write {}", path.display())))
        })
        .await
    }
}

impl DeviceManagerState {
    pub(super) fn container_allocations(&self, pod_uid: &str, container: &str) -> &[DeviceAllocation] {
        let allocations = self.allocations.get(pod_uid).and_then(|containers| containers.get(container));
        allocations.map_or_default(Vec::as_slice)
    }

    /// Returns a device if its plugin lists it.
    pub(super) fn device(&self, resource: &str, id: &str) -> Option<&DeviceInfo> {
        self.resources.get(resource)?.devices.get(id)
    }

    fn pre_start_calls(&self, allocations: &[DeviceAllocation]) -> Vec<PreStartCall> {
        let mut calls = Vec::new();
        for allocation in allocations {
            // While the plugin is disconnected, the option that it had at the time of the allocation applies.
            let plugin = self.resources.get(&allocation.resource).and_then(|entry| entry.plugin.as_ref());
            let is_required = plugin.map_or(allocation.pre_start, |plugin| plugin.options.pre_start_required);
            if is_required {
                calls.push(PreStartCall {
                    resource: allocation.resource.clone(),
                    plugin: plugin.map(|plugin| plugin.client.clone()),
                    ids: allocation.ids.clone(),
                });
            }
        }
        calls
    }
}

/// Keeps the devices of a resource up to date for one registration of its plugin.
struct DeviceWatch {
    manager: Weak<DeviceManager>,
    resource: String,
    generation: u64,
}

impl DeviceWatch {
    /// Consumes the `ListAndWatch` stream until the plugin disconnects, is replaced, or the manager is dropped.
    async fn run(self, plugin: DevicePluginClient) {
        let resource = &self.resource;
        match plugin.list_and_watch().await {
            Ok(mut lists) => {
                while let Some(received) = lists.next().await {
                    match received {
                        Ok(list) => self.update(|entry| entry.devices = devices_from_list(list)),
                        Err(status) => {
                            tracing::debug!(resource, %status, "a device plugin's ListAndWatch stream failed");
                            break;
                        }
                    }
                }
            }
            Err(error) => {
                tracing::warn!(resource, %error, "device plugin ListAndWatch failed; its devices are unhealthy");
            }
        }

        tracing::info!(resource, "device plugin disconnected");
        self.update(|entry| {
            entry.plugin = None;
            for device in entry.devices.values_mut() {
                device.is_healthy = false;
            }
        });

        // A new registration cancels this task.
        tokio::time::sleep(STOP_GRACE_PERIOD).await;
        self.update(|entry| entry.devices.clear());
    }

    /// Changes the resource unless a newer registration has taken it over, and announces changed devices.
    fn update(&self, change: impl FnOnce(&mut DevicePluginResource)) {
        let Some(manager) = self.manager.upgrade() else { return };
        let mut state = manager.state.lock();
        let Some(entry) = state.resources.get_mut(&self.resource) else { return };
        if entry.generation != self.generation {
            return;
        }

        let before = entry.devices.clone();
        change(entry);
        if entry.devices != before {
            manager.changed.send_replace(());
        }
    }
}

fn devices_from_list(list: ListAndWatchResponse) -> BTreeMap<String, DeviceInfo> {
    let mut devices = BTreeMap::new();
    for device in list.devices {
        let nodes = device.topology.unwrap_or_default().nodes;
        let numa_nodes = nodes.into_iter().map(|node| node.id).collect();
        devices.insert(device.id, DeviceInfo { is_healthy: device.health == HEALTHY, numa_nodes });
    }
    devices
}
