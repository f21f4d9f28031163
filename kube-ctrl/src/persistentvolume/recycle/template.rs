//! Templates for recycler pods.

use crate::{Error, Result};
use k8s_openapi::api::core::v1::{Container, PersistentVolume, Pod, PodSpec, Volume, VolumeMount};

const SCRUB_DIR: &str = "/scrub";

/// Custom recycler pod templates. The pod's first volume is replaced by the one to scrub, and its name by
/// `recycler-for-VOLUME`. Unless the template says otherwise, it runs once, in the namespace `default`, on a node that
/// has the volume.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RecyclerTemplates {
    /// The recycler pod template for `hostPath` volumes.
    pub host_path: Option<Pod>,
    /// The recycler pod template for NFS volumes.
    pub nfs: Option<Pod>,
}

impl RecyclerTemplates {
    pub(crate) fn validate(&self) -> Result<()> {
        let mounts = |pod: &Pod| {
            let spec = pod.spec.as_ref()?;
            let volume = spec.volumes.as_ref()?.first()?;
            let mut mounts = spec.containers.iter().flat_map(|it| it.volume_mounts.iter().flatten());
            mounts.find(|mount| mount.name == volume.name).map(drop)
        };
        match self.host_path.iter().chain(&self.nfs).all(|pod| mounts(pod).is_some()) {
            true => Ok(()),
            false => Err(Error::Config("no container of the recycler pod template mounts its first volume")),
        }
    }
}

/// The recycler pod template for each volume type, with defaults applied.
#[derive(Clone, Debug)]
pub(super) struct DefaultedRecyclerTemplates {
    host_path: Pod,
    nfs: Pod,
}

impl DefaultedRecyclerTemplates {
    pub(super) fn new(custom: &RecyclerTemplates, image: &str) -> Self {
        let complete = |custom: &Option<Pod>| {
            let mut pod = custom.clone().unwrap_or_else(|| default_template(image));
            pod.metadata.namespace.get_or_insert_with(|| "default".into());
            pod.spec.get_or_insert_default().restart_policy.get_or_insert_with(|| "Never".into());
            pod
        };
        Self { host_path: complete(&custom.host_path), nfs: complete(&custom.nfs) }
    }

    pub(super) fn for_volume(&self, volume: &PersistentVolume) -> &Pod {
        if volume.spec.as_ref().is_some_and(|spec| spec.nfs.is_some()) { &self.nfs } else { &self.host_path }
    }

    /// Returns the namespaces in which recycler pods run.
    pub(super) fn namespaces(&self) -> [String; 2] {
        [&self.host_path, &self.nfs].map(|pod| pod.metadata.namespace.clone().unwrap_or_default())
    }
}

/// Builds the default recycler pod, which deletes the volume's content with `find`.
fn default_template(image: &str) -> Pod {
    let mount = VolumeMount { name: "vol".into(), mount_path: SCRUB_DIR.into(), ..VolumeMount::default() };
    let container = Container {
        name: "pv-recycler".into(),
        image: Some(image.into()),
        command: Some(["find", SCRUB_DIR, "-mindepth", "1", "-delete"].map(String::from).into()),
        volume_mounts: Some(vec![mount]),
        ..Container::default()
    };
    let spec = PodSpec {
        containers: vec![container],
        volumes: Some(vec![Volume { name: "vol".into(), ..Volume::default() }]),
        automount_service_account_token: Some(false),
        ..PodSpec::default()
    };
    Pod { spec: Some(spec), ..Pod::default() }
}
