//! Mounts and unmounts the volumes of pods.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Volume};
use kube::Client;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use super::{
    Attached, PodDirs, attached, blocking,
    claim::{Backing, backing, claim_name},
    collect::{Inputs, payload},
    dirs,
    drivers::{Drivers, Wanted},
    host,
    local::{self, Kind},
    ownership::Group,
    sources::Sources,
    teardown::{remove_pod_dir, unmount_below},
    users,
};
use crate::{
    Clock, Error, Result,
    config::{Config, Files},
    objects::Objects,
    pod::{
        fields::FieldContext,
        security::has_own_users,
        spec::{pod_ref, spec_of},
    },
    seam::{IdRange, StoragePlugin},
};

/// A mounted volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostVolume {
    pub(crate) path: PathBuf,
    pub(crate) writer: Writer,
}

/// Who may write to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    /// Containers, unless their mounts say otherwise.
    Containers,
    /// The kubelet, which replaces the files when their sources change.
    Agent,
    /// Nobody on this node.
    Nobody,
}

/// The volumes of a pod by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Mounted {
    pub(crate) volumes: BTreeMap<String, HostVolume>,
    /// When some content should be renewed (tokens).
    pub(crate) renew: Option<Timestamp>,
    /// The IDs of the pod's user namespace, if it has one.
    pub(crate) users: Option<IdRange>,
}

/// Makes volumes. All methods are idempotent, so mounting again brings content up to date.
pub(crate) struct VolumeManager {
    client: Client,
    config: Arc<Config>,
    clock: Clock,
    sources: Sources,
    pub(super) drivers: Drivers,
    attached: Attached,
    /// Whether the kubelet's directory is closed to other users of the machine.
    closed: OnceCell<()>,
}

pub(super) fn io(doing: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    Error::io(format!("{doing} {}", path.display()))
}

impl VolumeManager {
    pub(crate) fn new(
        client: Client,
        config: Arc<Config>,
        clock: Clock,
        objects: Objects,
        plugins: Vec<Arc<dyn StoragePlugin>>,
    ) -> Self {
        let sources = Sources::new(client.clone(), clock, objects);
        let drivers = Drivers::new(plugins, config.root_dir.clone());
        let attached = Attached::default();
        Self { client, config, clock, sources, drivers, attached, closed: OnceCell::new() }
    }

    /// Waits for volumes that have to be attached until these are.
    pub(crate) fn waiting_for(self, attached: Attached) -> Self {
        Self { attached, ..self }
    }

    fn dirs(&self, uid: &str) -> PodDirs {
        PodDirs::new(&self.config.root_dir, uid)
    }

    /// Closes the kubelet's directory to other users, once.
    async fn close(&self) -> Result<()> {
        let root = self.config.root_dir.clone();
        self.closed.get_or_try_init(|| blocking(move || dirs::close(&root))).await.copied()
    }

    /// Mounts all volumes, or brings them up to date. The error names the volume, as upstream's event does.
    pub(crate) async fn mount(&self, pod: &Pod, fields: FieldContext) -> Result<Mounted> {
        if self.config.files == Files::Skip {
            self.sources.check(pod, fields).await?;
            return Ok(Mounted {
                users: has_own_users(pod).then_some(users::SIMULATED),
                ..Mounted::default()
            });
        }
        let dirs = self.dirs(&pod_ref(pod).uid);
        self.close().await?;
        let (own, has_users) = (dirs.clone(), has_own_users(pod));
        let users = blocking(move || {
            dirs::make(own.root()).map_err(io("create", own.root()))?;
            has_users.then(|| users::allocate(&own)).transpose()
        });
        let users = users.await?;
        let spec = spec_of(pod);
        let volumes = spec.volumes.as_deref().unwrap_or_default();
        let (inputs, renew) = self.sources.inputs(pod, volumes, fields).await?;
        let mut mounted = Mounted { renew, users, ..Mounted::default() };
        // The runtime mounts images.
        for volume in volumes.iter().filter(|volume| volume.image.is_none()) {
            let failed = |e| super::sources::setup_failed(volume, &e);
            let host = self.mount_one(pod, volume, &dirs, &inputs, users).await.map_err(failed)?;
            mounted.volumes.insert(volume.name.clone(), host);
        }
        Ok(mounted)
    }

    async fn mount_one(
        &self,
        pod: &Pod,
        volume: &Volume,
        dirs: &PodDirs,
        inputs: &Inputs,
        users: Option<IdRange>,
    ) -> Result<HostVolume> {
        let group = Group::of(pod).map(|group| group.id);
        let shift = users::shift_in_memory(users);
        let shifted = |id: Option<u32>| shift.map_or(id, |range| range.on_host(id?));
        if let Some(mut files) = payload(pod, volume, inputs)? {
            let kind = Kind::of(volume);
            let group = if kind.is_secret() { shifted(group) } else { group };
            if kind.is_secret() && shift.is_some() {
                files.values_mut().for_each(|file| file.owner = shifted(file.owner.or(Some(0))));
            }
            let (path, now) = (dirs.volume(kind.name(), &volume.name), self.clock.now());
            let target = path.clone();
            blocking(move || local::files(&target, kind, &files, group, now)).await?;
            return Ok(HostVolume { path, writer: Writer::Agent });
        }
        if let Some(source) = &volume.empty_dir {
            let path = dirs.volume("empty-dir", &volume.name);
            let (target, medium) = (path.clone(), local::medium(source, pod, &inputs.fields)?);
            let group = if medium.is_some() { shifted(group) } else { group };
            blocking(move || local::empty_dir(&target, medium.as_ref(), group)).await?;
            return Ok(HostVolume { path, writer: Writer::Containers });
        }
        if let Some(source) = volume.host_path.clone() {
            let path = blocking(move || host::host_path(&source)).await?;
            return Ok(HostVolume { path, writer: Writer::Containers });
        }
        if let Some((name, read_only)) = claim_name(pod, volume) {
            let path = self.claim(pod, volume, &name, read_only, dirs).await?;
            let writer = if read_only { Writer::Nobody } else { Writer::Containers };
            return Ok(HostVolume { path, writer });
        }
        Err(Error::Unsupported("this kind of volume"))
    }

    async fn claim(
        &self,
        pod: &Pod,
        volume: &Volume,
        name: &str,
        read_only: bool,
        dirs: &PodDirs,
    ) -> Result<PathBuf> {
        let backing = backing(&self.client, pod, name, volume.ephemeral.is_some()).await?;
        // What a container has changed since it was started is its own.
        let started = dirs.containers();
        let is_new = blocking(move || Ok(!started.exists())).await?;
        let group = Group::of(pod).filter(|_| is_new && !read_only);
        match backing {
            Backing::HostPath(source) => blocking(move || host::host_path(&source)).await,
            Backing::Local(path) => {
                let (dirs, name) = (dirs.clone(), volume.name.clone());
                blocking(move || host::local(&path, &name, &dirs, group)).await
            }
            Backing::Driver(source, mount_flags) => {
                let (source, parent) = (*source, dirs.volume("csi", &volume.name));
                let fs_group = Group::of(pod).map(|group| i64::from(group.id));
                let waits = is_new && attached::is_needed(&self.client, &source.driver).await?;
                let (attached, pod) = (waits.then(|| self.attached.clone()), pod_ref(pod));
                let wanted =
                    Wanted { source, mount_flags, parent, read_only, pod, fs_group, group, attached };
                self.drivers.publish(wanted).await
            }
        }
    }

    /// Takes all volumes of a pod away, and its directory with them.
    pub(crate) async fn unmount(&self, uid: &str) -> Result<()> {
        self.sources.forget(uid);
        if self.config.files == Files::Skip || uid.is_empty() {
            return Ok(());
        }
        let dirs = self.dirs(uid);
        // A part of a volume that is mounted elsewhere would keep a driver from letting go of it.
        let parts = dirs.subpaths();
        blocking(move || unmount_below(&parts)).await?;
        self.drivers.unpublish_all(&dirs).await?;
        blocking(move || remove_pod_dir(&dirs)).await?;
        self.drivers.look_for_unused();
        Ok(())
    }

    /// Takes volumes off the node that none of its pods uses any more, now and then and whenever a pod has gone. It also finds what an earlier
    /// kubelet left. Pods do not wait for it: a driver that cannot let go of a volume is no reason to keep a pod.
    pub(crate) async fn unstage_unused(&self, every: Duration, shutdown: CancellationToken) {
        if self.config.files == Files::Skip {
            return;
        }
        shutdown.run_until_cancelled(self.drivers.unstage_unused(every)).await;
    }
}
