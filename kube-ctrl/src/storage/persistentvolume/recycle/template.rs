//! Templates for recycler pods.

use crate::config::RecyclerTemplates;
use k8s_openapi::api::core::v1::{Container, PersistentVolume, Pod, PodSpec, Volume, VolumeMount};

const SCRUB_DIR: &str = "/scrub";

/// The recycler pod template for each volume type, with defaults applied.
#[derive(Clone, Debug)]
pub(super) struct DefaultedRecyclerTemplates {
    host_path: Pod,
    nfs: Pod,
}

impl DefaultedRecyclerTemplates {
    pub(super) fn new(custom: &RecyclerTemplates, image: &str) -> Self {
        Self {
            host_path: with_defaults(custom.host_path.as_ref(), image),
            nfs: with_defaults(custom.nfs.as_ref(), image),
        }
    }

    pub(super) fn for_volume(&self, volume: &PersistentVolume) -> &Pod {
        if volume.spec.as_ref().is_some_and(|spec| spec.nfs.is_some()) { &self.nfs } else { &self.host_path }
    }

    /// Returns the namespaces in which recycler pods run.
    pub(super) fn namespaces(&self) -> [String; 2] {
        [&self.host_path, &self.nfs].map(|pod| pod.metadata.namespace.clone().unwrap_or_default())
    }
}

fn with_defaults(custom: Option<&Pod>, image: &str) -> Pod {
    let mut pod = custom.cloned().unwrap_or_else(|| default_template(image));
    pod.metadata.namespace.get_or_insert_with(|| "default".into());
    pod.spec.get_or_insert_default().restart_policy.get_or_insert_with(|| "Never".into());
    pod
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
