//! Selects the kubelet's container runtime.

use std::path::Path;
use std::sync::Arc;

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::Runtime;
use kube_node::{Clock, Settings};

use super::flags::KubeletFlags;
use super::network;
use crate::node::node_role::{cni, images, open_cri};

/// Opens the configured container runtime: fake, CRI or embedded.
pub(crate) async fn open(
    flags: &KubeletFlags,
    settings: &Settings,
    supervisor: &TaskSupervisor,
) -> Result<Arc<dyn Runtime>, Failure> {
    if flags.fake_runtime {
        return Ok(Arc::new(FakeRuntime::new(Clock::system(), Vec::new())));
    }

    let image_options = flags.images.clone().into();
    match &settings.runtime_endpoint {
        Some(url) => {
            cni::reject_settings(
                &flags.network.clone().into(),
                "are for the embedded runtime: a CRI runtime has its own",
            )?;

            let socket = Path::new(url.trim_prefix("unix://"));
            let runtime = open_cri(socket, settings.cgroup_driver).await?;
            let images = images::beside_cri(&image_options, &flags.root_dir, &runtime)?;
            supervisor.spawn_until_shutdown("images", images);
            Ok(Arc::new(runtime))
        }
        None => {
            let network = network::pod_network_plugin(flags, settings).await?;
            let (runtime, images) = images::open_embedded(&image_options, &flags.root_dir, network).await?;
            supervisor.spawn_until_shutdown("images", images);
            Ok(Arc::new(runtime))
        }
    }
}
