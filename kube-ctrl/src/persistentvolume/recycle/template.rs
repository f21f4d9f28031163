//! What the pod that empties a volume is made of.

use crate::{Error, Result};
use k8s_openapi::api::core::v1::{Container, PersistentVolume, Pod, PodSpec, Volume, VolumeMount};

const FOLDER: &str = "/scrub";

/// Custom recycler pod templates. The pod's first volume is replaced by the one to scrub, and its name by
/// `recycler-for-VOLUME`. Unless the template says otherwise, it runs once, in the namespace `default`, on a node that
/// has the volume.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RecyclerTemplates {
    /// For `hostPath` volumes.
    pub host_path: Option<Pod>,
    /// For NFS shares.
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

/// A template for each kind of volume.
#[derive(Clone, Debug)]
pub(super) struct Templates {
    host_path: Pod,
    nfs: Pod,
}

impl Templates {
    pub(super) fn new(given: &RecyclerTemplates, image: &str) -> Self {
        let complete = |given: &Option<Pod>| {
            let mut pod = given.clone().unwrap_or_else(|| finding(image));
            pod.metadata.namespace.get_or_insert_with(|| "default".into());
            pod.spec.get_or_insert_default().restart_policy.get_or_insert_with(|| "Never".into());
            pod
        };
        Self { host_path: complete(&given.host_path), nfs: complete(&given.nfs) }
    }

    pub(super) fn of(&self, volume: &PersistentVolume) -> &Pod {
        if volume.spec.as_ref().is_some_and(|spec| spec.nfs.is_some()) { &self.nfs } else { &self.host_path }
    }

    /// Where the pods are.
    pub(super) fn namespaces(&self) -> [String; 2] {
        [&self.host_path, &self.nfs].map(|pod| pod.metadata.namespace.clone().unwrap_or_default())
    }
}

/// The pod whose `find` removes everything.
fn finding(image: &str) -> Pod {
    let mount = VolumeMount { name: "vol".into(), mount_path: FOLDER.into(), ..VolumeMount::default() };
    let container = Container {
        name: "pv-recycler".into(),
        image: Some(image.into()),
        command: Some(["find", FOLDER, "-mindepth", "1", "-delete"].map(String::from).into()),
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
