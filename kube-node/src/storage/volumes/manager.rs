//! Mounts and unmounts the volumes of pods.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, HostPathVolumeSource, ObjectReference, Pod, Volume};
use kube::Client;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use super::{
    AttachedVolumes, LocalVolumeTracker, LocalVolumes, MountError, PodDirs, StoragePlugins,
    claim::{claim_name, declared_volumes},
    dir_names, dirs,
    drivers::CsiVolumeManager,
    fs_group::FsGroup,
    host, local,
    payload::has_payload,
    projected::PodMountContext,
    propagation,
    selinux::SeLinuxHost,
    sources::VolumeContentFetcher,
    teardown::{remove_pod_dir, remove_tree, unmount_below},
    tmpfs_budget::{SharedTmpfs, TmpfsBudget},
    userns,
};
use crate::{
    Clock, Error, Result,
    config::{Config, PodFilesMode},
    host::{blocking::blocking, files::create_kubelet_dir, locks::KeyedLocks},
    pod::{downward_api::DownwardApiContext, security::has_user_namespace, spec::pod_ref, uid::PodUid},
    seam::IdRange,
    state::{
        events::{KubeletEventRecorder, Level},
        metrics::VolumeMetrics,
        objects::ReferencedObjectManager,
        pod_data::PodDataLimiter,
    },
};

/// A volume that is set up on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MountedVolume {
    pub(crate) path: PathBuf,
    pub(crate) writer: VolumeWriteAccess,
    /// Whether the runtime gives the files the container's SELinux label. Never set for files that the host or
    /// another machine uses too.
    pub(crate) selinux_relabel: bool,
    /// Whether the files' owners are already host IDs, so that the mount needs no ID mapping.
    pub(crate) host_ids: bool,
}

/// Write access to a volume: by containers, only by the kubelet, or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumeWriteAccess {
    /// Containers may write, unless their volume mount is read-only.
    Containers,
    /// Only the kubelet writes, to replace the files when their sources change.
    Kubelet,
    /// The volume is read-only on this node.
    ReadOnly,
}

/// The mounted volumes of a pod, by name.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct MountedVolumes {
    pub(crate) volumes: BTreeMap<String, MountedVolume>,
    /// The raw block volumes.
    pub(crate) devices: BTreeMap<String, MountedVolume>,
    /// The events to record for the pod.
    pub(crate) events: Vec<VolumeEvent>,
    /// The events to record for PVCs.
    pub(crate) claim_events: Vec<(ObjectReference, VolumeEvent)>,
    /// When to sync the volumes again, to renew a token or to recheck a CSI volume.
    pub(crate) resync_at: Option<Timestamp>,
    /// The host ID range of the pod's user namespace, if it has one.
    pub(crate) users: Option<IdRange>,
    /// The supplemental groups that PersistentVolumes ask for.
    pub(crate) gids: Vec<i64>,
}

/// An event about a volume, to be recorded for a pod or a PVC.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct VolumeEvent {
    pub(crate) level: Level,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl VolumeEvent {
    pub(super) fn normal(reason: &'static str, message: String) -> Self {
        Self { level: Level::Normal, reason, message }
    }

    pub(super) fn warning(reason: &'static str, message: String) -> Self {
        Self { level: Level::Warning, reason, message }
    }
}

/// The result of setting up one volume, which is merged into [`MountedVolumes`].
pub(super) struct VolumeSetupResult {
    pub(super) volume: MountedVolume,
    pub(super) is_block: bool,
    pub(super) gid: Option<u32>,
    pub(super) resync_at: Option<Timestamp>,
    pub(super) events: Vec<VolumeEvent>,
    pub(super) claim_events: Vec<(ObjectReference, VolumeEvent)>,
}

impl VolumeSetupResult {
    pub(super) fn new(path: PathBuf, writer: VolumeWriteAccess) -> Self {
        let volume = MountedVolume { path, writer, selinux_relabel: false, host_ids: false };
        Self {
            volume,
            is_block: false,
            gid: None,
            resync_at: None,
            events: Vec::new(),
            claim_events: Vec::new(),
        }
    }

    /// Requests SELinux relabelling, unless the volume is read-only on this node.
    pub(super) fn relabelled(mut self) -> Self {
        self.volume.selinux_relabel = self.volume.writer != VolumeWriteAccess::ReadOnly;
        self
    }
}

impl MountedVolumes {
    fn add(&mut self, name: &str, setup: VolumeSetupResult) {
        let kind = if setup.is_block { &mut self.devices } else { &mut self.volumes };
        kind.insert(name.to_owned(), setup.volume);
        self.events.extend(setup.events);
        self.claim_events.extend(setup.claim_events);

        if let Some(time) = setup.resync_at
            && self.resync_at.is_none_or(|earliest| time < earliest)
        {
            self.resync_at = Some(time);
        }
        if let Some(gid) = setup.gid {
            self.gids.push(gid.into());
        }
    }
}

/// Orders the results of a pod's volumes by their consequence for the pod, the gravest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ErrorPrecedence {
    RejectsPod,
    RetriedLate,
    /// The volume is set up, or its error is retried soon.
    Ordinary,
}

impl ErrorPrecedence {
    fn of(result: &Result<VolumeSetupResult, MountError>) -> Self {
        match result {
            Err(MountError::AttachmentLimit(_)) => Self::RejectsPod,
            Err(MountError::TooLarge(_)) => Self::RetriedLate,
            _ => Self::Ordinary,
        }
    }
}

/// Sets up and tears down pod volumes. All methods are idempotent, so mounting again updates the contents.
pub(crate) struct VolumeManager {
    pub(super) client: Client,
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) sources: VolumeContentFetcher,
    pub(super) limiter: PodDataLimiter,
    tmpfs_budget: Arc<TmpfsBudget>,
    pub(super) drivers: CsiVolumeManager,
    pub(super) attached: AttachedVolumes,
    pub(super) local: Option<LocalVolumes>,
    pub(super) tracker: Option<LocalVolumeTracker>,
    pub(super) selinux: SeLinuxHost,
    /// Per-device locks, so that a device is formatted only once.
    pub(super) device_locks: KeyedLocks<PathBuf>,
    /// Per-PV locks that serialize the check that only one pod uses a `ReadWriteOncePod` volume.
    pub(super) reservation_locks: KeyedLocks<String>,
    /// The `hostPath` volumes that are set up, by pod UID.
    host_paths: Mutex<BTreeMap<PodUid, Vec<HostPathVolumeSource>>>,
    /// Set once the kubelet's root directory has been restricted to its owner.
    root_restricted: OnceCell<()>,
    pub(super) metrics: VolumeMetrics,
    /// Records the events that cannot wait until a mount returns.
    pub(super) events: Option<KubeletEventRecorder>,
}

/// Creates a pod's directory, and returns the host IDs of its user namespace, if it has one.
async fn prepare_pod_dir(pod: &Pod, dirs: PodDirs) -> Result<Option<IdRange>> {
    let has_users = has_user_namespace(pod);
    let has_claims = declared_volumes(pod).any(|volume| claim_name(pod, volume).is_some());
    blocking(move || {
        create_kubelet_dir(dirs.root()).map_err(io("create", dirs.root()))?;
        if has_claims {
            dir_names::choose_layout(&dirs).map_err(io("create", &dirs.volume_names()))?;
        }
        if has_users { userns::allocate(&dirs).map(Some) } else { Ok(None) }
    })
    .await
}

/// Returns a `map_err` closure that names the action and the path of an I/O error.
pub(super) fn io(action: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    Error::io(format!("{action} {}", path.display()))
}

impl VolumeManager {
    pub(crate) fn new(
        client: Client,
        config: Arc<Config>,
        clock: Clock,
        objects: ReferencedObjectManager,
        plugins: StoragePlugins,
    ) -> Self {
        let sources = VolumeContentFetcher::new(client.clone(), clock, objects);
        let drivers = CsiVolumeManager::new(plugins, config.root_dir.clone());
        let attached = AttachedVolumes::default();
        Self {
            limiter: PodDataLimiter::new(&config),
            tmpfs_budget: Arc::default(),
            client,
            config,
            clock,
            sources,
            drivers,
            attached,
            local: None,
            tracker: None,
            selinux: SeLinuxHost::default(),
            device_locks: KeyedLocks::default(),
            reservation_locks: KeyedLocks::default(),
            host_paths: Mutex::default(),
            root_restricted: OnceCell::new(),
            metrics: VolumeMetrics::default(),
            events: None,
        }
    }

    /// Sets the tracker of attached volumes, which a mount uses to wait until its volume is attached to the node.
    pub(crate) fn with_attached_volumes(self, attached: AttachedVolumes) -> Self {
        Self { attached, ..self }
    }

    pub(crate) fn with_local_volumes(self, local: Option<LocalVolumes>) -> Self {
        Self { local, ..self }
    }

    pub(crate) fn with_tracker(self, tracker: LocalVolumeTracker) -> Self {
        Self { tracker: Some(tracker), ..self }
    }

    pub(crate) fn with_metrics(self, metrics: VolumeMetrics) -> Self {
        Self { metrics, ..self }
    }

    pub(crate) fn with_events(self, events: KubeletEventRecorder) -> Self {
        Self { events: Some(events), ..self }
    }

    pub(crate) fn with_limiter(self, limiter: PodDataLimiter) -> Self {
        Self { limiter, ..self }
    }

    pub(super) fn dirs(&self, uid: &str) -> PodDirs {
        PodDirs::new(&self.config.root_dir, uid)
    }

    /// Restricts the kubelet's root directory to its owner, once.
    async fn restrict_root_dir(&self) -> Result<()> {
        let root = self.config.root_dir.clone();
        self.root_restricted
            .get_or_try_init(|| blocking(move || dirs::restrict_root_dir(&root)))
            .await
            .copied()
    }

    /// Mounts all volumes of a pod, or updates them. The error names the volume, as upstream's event does.
    pub(crate) async fn mount(
        &self,
        pod: &Pod,
        fields: DownwardApiContext,
    ) -> Result<MountedVolumes, MountError> {
        self.charge_spec(pod)?;
        if self.config.files == PodFilesMode::Skip {
            self.check_projected(pod, fields).await?;
            return Ok(MountedVolumes {
                users: has_user_namespace(pod).then_some(userns::SIMULATED_RANGE),
                ..MountedVolumes::default()
            });
        }

        let uid = pod_ref(pod).uid;
        let dirs = self.dirs(&uid);
        self.restrict_root_dir().await?;
        let users = prepare_pod_dir(pod, dirs.clone()).await?;

        // Image volumes are mounted by the container runtime.
        let volumes: Vec<Volume> =
            super::used_volumes(pod).filter(|volume| volume.image.is_none()).cloned().collect();

        // Mount the volumes concurrently, so that one that hangs or fails does not block updates of the others.
        let file_budget = Mutex::new(self.file_budget());
        let context = PodMountContext { pod, dirs: &dirs, fields: &fields, users, file_budget };
        let mounts = volumes
            .iter()
            .map(|volume| self.metrics.mount(&uid, volume, Box::pin(self.mount_one(&context, volume))));
        let results = futures::future::join_all(mounts).await;

        // Only the first error is returned, so the one with the gravest consequence must come first.
        let mut setups: Vec<_> = results.into_iter().zip(&volumes).collect();
        setups.sort_by_key(|(setup, _)| ErrorPrecedence::of(setup));

        let mut mounted = MountedVolumes { users, ..MountedVolumes::default() };
        for (setup, volume) in setups {
            mounted.add(&volume.name, setup.map_err(|error| error.for_volume(volume))?);
        }
        Ok(mounted)
    }

    async fn mount_one(
        &self,
        context: &PodMountContext<'_>,
        volume: &Volume,
    ) -> Result<VolumeSetupResult, MountError> {
        if has_payload(volume) {
            return self.set_up_projected(context, volume).await;
        }
        if let Some(source) = &volume.empty_dir {
            return Ok(self.set_up_empty_dir(context, &volume.name, source).await?);
        }
        if let Some(source) = &volume.host_path {
            let path = self.set_up_host_path(context.pod, source).await?;
            return Ok(VolumeSetupResult::new(path, VolumeWriteAccess::Containers));
        }
        Box::pin(self.set_up_backed(context.pod, volume, context.dirs)).await
    }

    async fn set_up_empty_dir(
        &self,
        context: &PodMountContext<'_>,
        name: &str,
        source: &EmptyDirVolumeSource,
    ) -> Result<VolumeSetupResult> {
        let PodMountContext { pod, dirs, fields, users, .. } = *context;
        let path = dirs.volume("empty-dir", name);
        let medium = local::empty_dir_medium(source, pod, fields)?;
        let shift = if medium.is_some() { userns::shift_in_memory(users) } else { None };
        let group = FsGroup::from_pod(pod).and_then(|group| userns::shifted(group.id, shift));

        let target = path.clone();
        let is_shared = propagation::is_bidirectional(pod, name);
        let tmpfs = SharedTmpfs::new(source, medium.as_ref(), pod, fields);
        let budget = Arc::clone(&self.tmpfs_budget);
        blocking(move || {
            local::empty_dir(&target, medium.as_ref(), group)?;
            if let Some(tmpfs) = &tmpfs {
                budget.add(&target, tmpfs);
            }
            if is_shared {
                propagation::make_shared(&target).map_err(io("share", &target))?;
            }
            Ok(())
        })
        .await?;

        let mut setup = VolumeSetupResult::new(path, VolumeWriteAccess::Containers).relabelled();
        setup.volume.host_ids = shift.is_some();
        Ok(setup)
    }

    /// Checks or creates a host path once for each pod. Repeating that could put a directory in the place of a
    /// socket whose server is restarting.
    pub(super) async fn set_up_host_path(&self, pod: &Pod, source: &HostPathVolumeSource) -> Result<PathBuf> {
        let uid = PodUid::of(pod);
        if self.host_paths.lock().get(&uid).is_some_and(|done| done.contains(source)) {
            return Ok(PathBuf::from(&source.path));
        }

        let owned = source.clone();
        let path = blocking(move || host::host_path(&owned)).await?;
        self.host_paths.lock().entry(uid).or_default().push(source.clone());
        Ok(path)
    }

    /// Unmounts a pod's CSI and NFS volumes while their drivers and servers still run. The pod keeps its own data.
    pub(crate) async fn release(&self, uid: &str) -> Result<()> {
        if self.config.files == PodFilesMode::Skip {
            return Ok(());
        }

        let dirs = self.dirs(uid);
        for dir in [dirs.subpaths(), dirs.volume("nfs", "")] {
            blocking(move || unmount_below(&dir)).await?;
        }
        self.drivers.unpublish_persistent(&dirs).await
    }

    /// Unmounts all volumes of a pod and removes its directory.
    pub(crate) async fn unmount(&self, uid: &str) -> Result<()> {
        self.metrics.unmount(uid, Box::pin(self.tear_down(uid))).await
    }

    async fn tear_down(&self, uid: &str) -> Result<()> {
        self.sources.forget(uid);
        self.limiter.release_pod(uid);
        self.host_paths.lock().remove(uid);
        if self.config.files == PodFilesMode::Skip || uid.is_empty() {
            return Ok(());
        }
        let dirs = self.dirs(uid);
        // Unmount subPaths first, because their bind mounts would keep a driver from unpublishing the volume.
        let subpaths = dirs.subpaths();
        blocking(move || unmount_below(&subpaths)).await?;

        // Remove emptyDirs and unpublish CSI volumes concurrently, so that a hung driver does not keep an
        // evicted pod's emptyDirs on disk.
        let (removed, unpublished) =
            tokio::join!(self.remove_empty_dirs(&dirs), self.drivers.unpublish_all(&dirs));
        unpublished?;
        removed?;

        blocking(move || remove_pod_dir(&dirs)).await?;
        self.drivers.trigger_unstage();
        Ok(())
    }

    async fn remove_empty_dirs(&self, dirs: &PodDirs) -> Result<()> {
        let empty_dirs = dirs.volume("empty-dir", "");
        let budget = Arc::clone(&self.tmpfs_budget);
        blocking(move || {
            remove_tree(&empty_dirs)?;
            budget.remove_below(&empty_dirs);
            Ok(())
        })
        .await
    }

    /// Unstages volumes that no pod on the node uses, periodically and whenever a pod is removed, including
    /// those left by an earlier kubelet. Pod deletion does not wait for this, so a driver that cannot unstage
    /// a volume does not block it.
    pub(crate) async fn unstage_unused(&self, interval: Duration, shutdown: CancellationToken) {
        if self.config.files == PodFilesMode::Skip {
            return;
        }
        shutdown.run_until_cancelled(self.drivers.unstage_unused(interval, &self.attached)).await;
    }
}
