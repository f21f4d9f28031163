//! The device manager: tracks device allocations.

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
    choice::{Device, choose},
    messages::{Allocation, DeviceList, HEALTHY, Options, Register, VERSION},
    name::is_extended,
    plugin::Plugin,
    registration,
};
use crate::pod::quantity;
use crate::pod::spec::{extended_requests, pod_ref};
use crate::seam::ContainerConfig;
use crate::volumes::blocking;
use crate::{Error, Result, seam};

/// Where it is written down who has what, so that another kubelet knows.
const FILE: &str = "devices.json";
/// Between two attempts to listen for plugins.
const RETRY: Duration = Duration::from_secs(10);

/// What a container got from one plugin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(super) resource: String,
    pub(super) ids: Vec<String>,
    envs: Vec<(String, String)>,
    mounts: Vec<seam::Mount>,
    devices: Vec<seam::Device>,
    #[serde(default)]
    cdi_devices: Vec<String>,
    annotations: BTreeMap<String, String>,
    /// Whether its plugin has to hear of every start.
    #[serde(default)]
    pre_start: bool,
}

impl Grant {
    fn new(resource: &str, ids: Vec<String>, from: Allocation, options: Options) -> Self {
        let mount = |mount: super::messages::Mount| seam::Mount {
            host_path: mount.host_path.into(),
            container_path: mount.container_path.into(),
            read_only: mount.read_only,
            ..seam::Mount::default()
        };
        let device = |device: super::messages::DeviceNode| seam::Device {
            host_path: device.host_path.into(),
            container_path: device.container_path.into(),
            permissions: device.permissions,
        };
        let mut envs: Vec<_> = from.envs.into_iter().collect();
        envs.sort_unstable();
        Self {
            resource: resource.to_owned(),
            ids,
            envs,
            mounts: from.mounts.into_iter().map(mount).collect(),
            devices: from.devices.into_iter().map(device).collect(),
            cdi_devices: from.cdi_devices.into_iter().map(|device| device.name).collect(),
            annotations: from.annotations.into_iter().collect(),
            pre_start: options.pre_start_required,
        }
    }

    /// Adds what was got to a container. What the container says itself counts more, and so do the kubelet's own notes.
    pub(crate) fn apply(&self, config: &mut ContainerConfig) {
        let is_new = |(name, _): &&(String, String)| !config.envs.iter().any(|(known, _)| known == name);
        let envs: Vec<_> = self.envs.iter().filter(is_new).cloned().collect();
        config.envs.extend(envs);
        config.mounts.extend(self.mounts.clone());
        config.devices.extend(self.devices.clone());
        config.cdi_devices.extend(self.cdi_devices.clone());
        for (key, value) in &self.annotations {
            config.annotations.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// A resource that a plugin has, or had.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub(super) devices: BTreeMap<String, Device>,
    plugin: Option<(Plugin, Options)>,
    /// Which registration this is of: an older one says nothing any more.
    registration: u64,
    /// The task that follows the plugin's list.
    _following: Option<AbortOnDropHandle<()>>,
}

/// What containers have, by pod and container.
pub(super) type Grants = BTreeMap<String, BTreeMap<String, Vec<Grant>>>;

/// What is written down.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Saved {
    resources: Vec<String>,
    grants: Grants,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) resources: BTreeMap<String, Known>,
    pub(super) grants: Grants,
}

/// The devices of a node.
#[derive(Debug)]
pub(crate) struct Devices {
    folder: PathBuf,
    pub(super) state: Mutex<State>,
    /// Taken while a pod gets devices, so that nobody else gets the same, and while the file is written.
    turn: tokio::sync::Mutex<()>,
    changed: watch::Sender<()>,
}

impl Devices {
    /// Those in the kubelet's folder `root`, with what is known from before.
    pub(crate) fn open(root: &Path) -> Self {
        let folder = root.join("device-plugins");
        let saved = read_json::<Saved>(&folder.join(FILE)).unwrap_or_else(|error| {
            tracing::error!(%error, "failed to read the device checkpoint");
            None
        });
        let saved = saved.unwrap_or_default();
        let resources = saved.resources.into_iter().map(|name| (name, Known::default())).collect();
        let state = Mutex::new(State { resources, grants: saved.grants });
        Self { folder, state, turn: tokio::sync::Mutex::default(), changed: watch::Sender::new(()) }
    }

    /// Lets plugins register. Does not return.
    pub(crate) async fn serve(self: &Arc<Self>) {
        loop {
            match self.listen().await {
                Ok(listener) => registration::serve(self, listener).await,
                Err(error) => tracing::warn!(%error, "failed to listen for device plugin registrations"),
            }
            // The disk may have been full.
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn listen(&self) -> Result<UnixListener> {
        let folder = self.folder.clone();
        let make = move || {
            std::fs::create_dir_all(&folder).map_err(Error::io(format!("create {}", folder.display())))
        };
        blocking(make).await?;
        registration::listen(&self.folder)
    }

    /// Changes whenever there are more or fewer devices.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// How many devices of each resource there are, and how many of them can be used.
    pub(crate) fn amounts(&self) -> BTreeMap<String, [usize; 2]> {
        let count = |known: &Known| {
            let healthy = known.devices.values().filter(|device| device.is_healthy).count();
            [known.devices.len(), healthy]
        };
        self.state.lock().resources.iter().map(|(name, known)| (name.clone(), count(known))).collect()
    }

    /// Takes a plugin, and follows its devices from now on.
    pub(super) async fn register(self: &Arc<Self>, request: Register) -> Result<()> {
        let Register { version, endpoint, resource, options } = request;
        if version != VERSION {
            return Err(Error::Invalid(format!(
                "requested API version {version:?} is not supported by kubelet. Supported version is {VERSION:?}"
            )));
        }
        if !is_extended(&resource) {
            return Err(Error::Invalid(format!("the ResourceName {resource:?} is invalid")));
        }
        // A plugin has its socket beside the agent's, and nowhere else.
        if endpoint.is_empty() || endpoint.contains('/') || endpoint == registration::SOCKET {
            return Err(Error::Invalid(format!("the endpoint {endpoint:?} is not the name of a socket")));
        }
        let plugin = Plugin::connect(&self.folder.join(&endpoint)).await?;
        self.take(resource, &plugin, options.unwrap_or_default());
        Ok(())
    }

    pub(super) fn take(self: &Arc<Self>, resource: String, plugin: &Plugin, options: Options) {
        tracing::info!(resource, "device plugin registered");
        {
            let mut state = self.state.lock();
            let known = state.resources.entry(resource.clone()).or_default();
            known.plugin = Some((plugin.clone(), options));
            known.registration += 1;
            let following = follow(Arc::downgrade(self), resource, known.registration, plugin.clone());
            known._following = Some(AbortOnDropHandle::new(tokio::spawn(following)));
        }
        // The plugin does not wait until others have answered.
        self.note();
    }

    /// Takes a plugin's list; `None` when the plugin has ended, whose devices can't be used then.
    fn update(&self, resource: &str, registration: u64, list: Option<DeviceList>) {
        let mut state = self.state.lock();
        let known = state.resources.get_mut(resource).filter(|known| known.registration == registration);
        let Some(known) = known else { return };
        let before = known.devices.clone();
        match list {
            Some(list) => known.devices = devices(list),
            None => {
                known.plugin = None;
                known.devices.values_mut().for_each(|device| device.is_healthy = false);
            }
        }
        if known.devices != before {
            self.changed.send_replace(());
        }
    }

    /// Gives a new pod the devices that it asks for. An error is why the node does not take it.
    pub(crate) async fn admit(&self, pod: &Pod) -> Result<()> {
        let wanted = self.wanted(pod);
        if wanted.is_empty() {
            return Ok(());
        }
        let _turn = self.turn.lock().await;
        let uid = pod_ref(pod).uid;
        // It may have got some from an agent that ended before it could say so.
        self.state.lock().grants.remove(&uid);
        let mut grants = BTreeMap::<String, Vec<Grant>>::new();
        let mut reusable = BTreeMap::<String, BTreeSet<String>>::new();
        for (container, is_done_first, resource, size) in wanted {
            let reusable = reusable.entry(resource.clone()).or_default();
            let grant = self.allocate(&resource, size, reusable, &grants).await?;
            match is_done_first {
                true => reusable.extend(grant.ids.iter().cloned()),
                false => reusable.retain(|id| !grant.ids.contains(id)),
            }
            grants.entry(container).or_default().push(grant);
        }
        self.state.lock().grants.insert(uid.clone(), grants);
        let saved = self.save().await;
        if saved.is_err() {
            // The next agent would give them to others.
            self.state.lock().grants.remove(&uid);
        }
        saved
    }

    /// Container, whether it ends before others start, resource and amount of everything that plugins have.
    fn wanted(&self, pod: &Pod) -> Vec<(String, bool, String, usize)> {
        let state = self.state.lock();
        let spec = pod.spec.iter();
        let containers = spec.flat_map(|spec| {
            let init = spec.init_containers.iter().flatten();
            let init = init.map(|c| (c, c.restart_policy.as_deref() != Some("Always")));
            init.chain(spec.containers.iter().map(|c| (c, false)))
        });
        let of = |(container, is_done_first): (&Container, bool)| {
            let limits = container.resources.iter().flat_map(|r| r.limits.iter().flatten());
            let is_claimed =
                |name: &str| extended_requests(pod, container).any(|one| one.resource_name == name);
            let known = limits.filter(|(name, _)| state.resources.contains_key(*name) && !is_claimed(name));
            let wanted = known.filter_map(|(name, amount)| {
                let size = usize::try_from(quantity::value(amount)).ok().filter(|size| *size > 0)?;
                Some((container.name.clone(), is_done_first, name.clone(), size))
            });
            wanted.collect::<Vec<_>>()
        };
        containers.flat_map(of).collect()
    }

    async fn allocate(
        &self,
        resource: &str,
        size: usize,
        reusable: &BTreeSet<String>,
        own: &BTreeMap<String, Vec<Grant>>,
    ) -> Result<Grant> {
        let (free, plugin) = self.free(resource, reusable, own);
        let none = || {
            let free = free.len();
            Error::Failed(format!(
                "Allocate failed due to requested number of devices unavailable for {resource}. Requested: {size}, Available: {free}, which is unexpected"
            ))
        };
        let (plugin, options) = plugin.ok_or_else(none)?;
        let mut ids = choose(&free, reusable, size).ok_or_else(none)?;
        if options.prefers && reusable.is_empty() {
            let preferred = plugin.prefer(free.keys().cloned().collect(), size).await?;
            let are_free = preferred.iter().collect::<BTreeSet<_>>().len() == size
                && preferred.iter().all(|id| free.contains_key(id));
            ids = if are_free { preferred } else { ids };
        }
        let allocation = plugin.allocate(ids.clone()).await;
        let refused =
            |error: Error| Error::Failed(format!("Allocate failed due to {error}, which is unexpected"));
        Ok(Grant::new(resource, ids, allocation.map_err(refused)?, options))
    }

    /// The healthy devices that nobody has, or only an init container of the same pod.
    fn free(
        &self,
        resource: &str,
        reusable: &BTreeSet<String>,
        own: &BTreeMap<String, Vec<Grant>>,
    ) -> (BTreeMap<String, Device>, Option<(Plugin, Options)>) {
        let state = self.state.lock();
        let Some(known) = state.resources.get(resource) else { return Default::default() };
        let all = state.grants.values().chain([own]).flat_map(BTreeMap::values).flatten();
        let taken: BTreeSet<&String> =
            all.filter(|grant| grant.resource == resource).flat_map(|grant| &grant.ids).collect();
        let is_free = |(id, device): &(&String, &Device)| {
            device.is_healthy && (!taken.contains(id) || reusable.contains(*id))
        };
        let free = known.devices.iter().filter(is_free).map(|(id, device)| (id.clone(), device.clone()));
        (free.collect(), known.plugin.clone())
    }

    /// Whether a pod has to wait for devices of pods that are no more: `lives` says which are.
    pub(crate) fn are_held(&self, pod: &Pod, lives: impl Fn(&str) -> bool) -> bool {
        // What is needed before the pod's containers run, and while they do: they get what an init container had.
        let mut amounts = BTreeMap::<String, [usize; 2]>::new();
        for (_, is_done_first, resource, size) in self.wanted(pod) {
            let [before, while_running] = amounts.entry(resource).or_default();
            match is_done_first {
                true => *before = size.max(*before),
                false => *while_running += size,
            }
        }
        let is_held = |resource: &str| {
            let state = self.state.lock();
            let has_some = |grants: &BTreeMap<String, Vec<Grant>>| {
                grants.values().flatten().any(|grant| grant.resource == resource)
            };
            state.grants.iter().any(|(uid, grants)| has_some(grants) && !lives(uid))
        };
        amounts.into_iter().any(|(resource, [before, while_running])| {
            let (free, _) = self.free(&resource, &BTreeSet::new(), &BTreeMap::new());
            free.len() < before.max(while_running) && is_held(&resource)
        })
    }

    /// Takes back what a pod had that is over.
    pub(crate) fn take_back(self: &Arc<Self>, pod_uid: &str) {
        let taken = self.state.lock().grants.remove(pod_uid);
        if taken.is_some() {
            self.note();
        }
    }

    /// Takes back what pods had that do not exist any more.
    pub(crate) fn retain(self: &Arc<Self>, exists: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        let before = state.grants.len();
        state.grants.retain(|uid, _| exists(uid));
        if state.grants.len() != before {
            self.note();
        }
    }

    /// What a container got. Plugins that want to know of every start hear of this one.
    pub(crate) async fn granted(&self, pod_uid: &str, container: &str) -> Result<Vec<Grant>> {
        let (grants, asking) = {
            let state = self.state.lock();
            let grants =
                state.grants.get(pod_uid).and_then(|pod| pod.get(container)).cloned().unwrap_or_default();
            let asks = |grant: &Grant| {
                let plugin = state.resources.get(&grant.resource).and_then(|known| known.plugin.clone());
                let asks = plugin.as_ref().map_or(grant.pre_start, |(_, options)| options.pre_start_required);
                asks.then(|| (grant.resource.clone(), plugin, grant.ids.clone()))
            };
            let asking: Vec<_> = grants.iter().filter_map(asks).collect();
            (grants, asking)
        };
        for (resource, plugin, ids) in asking {
            let gone = || Error::Unavailable { what: "device plugin", reason: format!("of {resource}") };
            let (plugin, _) = plugin.ok_or_else(gone)?;
            plugin.pre_start(ids).await?;
        }
        Ok(grants)
    }

    /// Writes down who has what as soon as nobody gets anything.
    fn note(self: &Arc<Self>) {
        let me = Arc::clone(self);
        tokio::spawn(async move {
            let _turn = me.turn.lock().await;
            if let Err(error) = me.save().await {
                tracing::warn!(%error, "failed to write the device checkpoint: allocations will be lost on restart");
            }
        });
    }

    async fn save(&self) -> Result<()> {
        let saved = {
            let state = self.state.lock();
            Saved { resources: state.resources.keys().cloned().collect(), grants: state.grants.clone() }
        };
        let path = self.folder.join(FILE);
        let write = move || write_json(&path, &saved).map_err(Error::io(format!("write {}", path.display())));
        blocking(write).await
    }
}

/// Follows a plugin's list until the plugin ends, another one takes its place, or nobody asks any more.
async fn follow(owner: Weak<Devices>, resource: String, registration: u64, plugin: Plugin) {
    let update = |list| {
        if let Some(owner) = owner.upgrade() {
            owner.update(&resource, registration, list);
        }
    };
    match plugin.list().await {
        Ok(mut lists) => {
            while let Some(Ok(list)) = lists.next().await {
                update(Some(list));
            }
        }
        Err(error) => tracing::warn!(resource, %error, "device plugin ListAndWatch failed"),
    }
    tracing::info!(resource, "device plugin disconnected");
    update(None);
}

fn devices(list: DeviceList) -> BTreeMap<String, Device> {
    let device = |device: super::messages::Device| {
        let nodes =
            device.topology.into_iter().flat_map(|topology| topology.nodes).map(|node| node.id).collect();
        (device.id, Device { is_healthy: device.health == HEALTHY, nodes })
    };
    list.devices.into_iter().map(device).collect()
}
