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
    Attached, Locks, Plugins, PodDirs, blocking,
    collect::{Inputs, payload},
    dirs,
    drivers::Drivers,
    host,
    local::{self, Kind},
    ownership::Group,
    sources::Sources,
    teardown::{remove_pod_dir, remove_tree, unmount_below},
    users,
};
use crate::{
    Clock, Error, Result,
    config::{Config, Files},
    events::Level,
    objects::Objects,
    pod::{
        fields::FieldContext,
        security::has_own_users,
        spec::{pod_ref, spec_of},
    },
    seam::IdRange,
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
    /// The raw block volumes.
    pub(crate) devices: BTreeMap<String, HostVolume>,
    /// Events for the pod.
    pub(crate) notices: Vec<Notice>,
    /// When some content should be renewed (tokens), or a CSI volume looked at again.
    pub(crate) renew: Option<Timestamp>,
    /// The IDs of the pod's user namespace, if it has one.
    pub(crate) users: Option<IdRange>,
}

/// An event: its type, reason and message.
pub(crate) type Notice = (Level, &'static str, String);

/// One volume, as it adds to [`Mounted`].
pub(super) struct Made {
    pub(super) volume: HostVolume,
    pub(super) is_block: bool,
    pub(super) renew: Option<Timestamp>,
    pub(super) notices: Vec<Notice>,
}

impl Made {
    pub(super) fn at(path: PathBuf, writer: Writer) -> Self {
        Self { volume: HostVolume { path, writer }, is_block: false, renew: None, notices: Vec::new() }
    }
}

impl Mounted {
    fn add(&mut self, name: &str, made: Made) {
        let kind = if made.is_block { &mut self.devices } else { &mut self.volumes };
        kind.insert(name.to_owned(), made.volume);
        self.renew = self.renew.into_iter().chain(made.renew).min();
        self.notices.extend(made.notices);
    }
}

/// Makes volumes. All methods are idempotent, so mounting again brings content up to date.
pub(crate) struct VolumeManager {
    pub(super) client: Client,
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) sources: Sources,
    pub(super) drivers: Drivers,
    pub(super) attached: Attached,
    /// A device is formatted once.
    pub(super) devices: Locks<PathBuf>,
    /// Serializes the reservations of a `ReadWriteOncePod` volume, by its name.
    pub(super) exclusive: Locks<String>,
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
        plugins: Plugins,
    ) -> Self {
        let sources = Sources::new(client.clone(), clock, objects);
        let drivers = Drivers::new(plugins, config.root_dir.clone());
        let attached = Attached::default();
        Self {
            client,
            config,
            clock,
            sources,
            drivers,
            attached,
            devices: Locks::default(),
            exclusive: Locks::default(),
            closed: OnceCell::new(),
        }
    }

    /// Waits for volumes that have to be attached until these are.
    pub(crate) fn waiting_for(self, attached: Attached) -> Self {
        Self { attached, ..self }
    }

    pub(super) fn dirs(&self, uid: &str) -> PodDirs {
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
        let volumes: Vec<_> = volumes
            .iter()
            .filter(|volume| volume.image.is_none() && !super::claim::is_unused(pod, volume))
            .collect();
        // Side by side, so that a driver that hangs or fails keeps no token from being renewed.
        let all = volumes.iter().map(|volume| self.mount_one(pod, volume, &dirs, &inputs, users));
        for (made, volume) in futures::future::join_all(all).await.into_iter().zip(volumes) {
            mounted.add(&volume.name, made.map_err(|error| super::sources::setup_failed(volume, &error))?);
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
    ) -> Result<Made> {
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
            return Ok(Made::at(path, Writer::Agent));
        }
        if let Some(source) = &volume.empty_dir {
            let path = dirs.volume("empty-dir", &volume.name);
            let (target, medium) = (path.clone(), local::medium(source, pod, &inputs.fields)?);
            let group = if medium.is_some() { shifted(group) } else { group };
            blocking(move || local::empty_dir(&target, medium.as_ref(), group)).await?;
            return Ok(Made::at(path, Writer::Containers));
        }
        if let Some(source) = volume.host_path.clone() {
            let path = blocking(move || host::host_path(&source)).await?;
            return Ok(Made::at(path, Writer::Containers));
        }
        Box::pin(self.backed(pod, volume, dirs)).await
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
        // Side by side, so that a driver that hangs does not keep an evicted pod's emptyDirs on the disk.
        let empty_dirs = dirs.volume("empty-dir", "");
        let (removed, unpublished) =
            tokio::join!(blocking(move || remove_tree(&empty_dirs)), self.drivers.unpublish_all(&dirs));
        unpublished.and(removed)?;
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
        shutdown.run_until_cancelled(self.drivers.unstage_unused(every, &self.attached)).await;
    }
}
