//! The flags for the PV recycler and for force-detaching volumes.

use std::path::{Path, PathBuf};

use clap::ArgAction;
use k8s_openapi::api::core::v1::Pod;
use kube_cluster_compose::Failure;
use kube_ctrl::Config;

use crate::flags::files::{in_file, read_text};

#[derive(clap::Args)]
pub(crate) struct VolumeFlags {
    /// The image of the recycler pod, which runs `find` to empty volumes with the reclaim policy Recycle.
    #[arg(long, default_value_t = Config::default().recycler_image, value_name = "IMAGE")]
    pv_recycler_image: String,
    /// The recycler pod template for hostPath volumes. Its first volume is replaced by the one to recycle.
    #[arg(long, value_name = "FILE")]
    pv_recycler_pod_template_filepath_hostpath: Option<PathBuf>,
    /// The recycler pod template for NFS volumes.
    #[arg(long, value_name = "FILE")]
    pv_recycler_pod_template_filepath_nfs: Option<PathBuf>,
    /// Do not force-detach volumes mounted on an unhealthy node after six minutes; wait until it is marked out of service.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    disable_force_detach_on_timeout: bool,
}

impl VolumeFlags {
    /// Returns the default controller config with these flags applied.
    pub(crate) fn config(&self) -> Result<Config, Failure> {
        let mut config = Config { recycler_image: self.pv_recycler_image.clone(), ..Config::default() };
        if let Some(path) = &self.pv_recycler_pod_template_filepath_hostpath {
            config.recycler_templates.host_path = Some(read_pod_template(path)?);
        }
        if let Some(path) = &self.pv_recycler_pod_template_filepath_nfs {
            config.recycler_templates.nfs = Some(read_pod_template(path)?);
        }
        if self.disable_force_detach_on_timeout {
            config.force_detach_after = None;
        }
        Ok(config)
    }
}

fn read_pod_template(path: &Path) -> Result<Pod, Failure> {
    let text = read_text(path)?;
    let document = kube_api_values::yaml::Document::parse(&text).map_err(|error| in_file(path, error))?;
    document.decode_as_json().map_err(|error| in_file(path, error))
}
