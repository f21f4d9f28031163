//! The flags for the PV recycler and for force-detaching volumes.

use std::path::{Path, PathBuf};

use clap::ArgAction;
use k8s_openapi::api::core::v1::Pod;
use kube_cluster_compose::Failure;
use kube_ctrl::Config;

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
        let read = |path: &Option<PathBuf>| path.as_deref().map(read_pod_template).transpose();
        config.recycler_templates.host_path = read(&self.pv_recycler_pod_template_filepath_hostpath)?;
        config.recycler_templates.nfs = read(&self.pv_recycler_pod_template_filepath_nfs)?;
        config.force_detach_after.take_if(|_| self.disable_force_detach_on_timeout);
        Ok(config)
    }
}

fn read_pod_template(path: &Path) -> Result<Pod, Failure> {
    let read = || -> Result<Pod, Failure> {
        Ok(kube_api_values::yaml::Document::parse(&kube_shared_base::text::read(path)?)?.decode_as_json()?)
    };
    read().map_err(|error| format!("{}: {error}", path.display()).into())
}
