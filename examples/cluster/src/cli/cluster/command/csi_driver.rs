//! The `cluster csi-driver` subcommand, which serves local volumes over CSI to any kubelet.

use std::path::PathBuf;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_node::csi::CsiServer;
use kube_node::{LocalVolumes, VolumeFolders};
use tokio_util::sync::CancellationToken;

#[derive(clap::Args, Debug)]
pub(super) struct CsiDriverCommand {
    /// Unix socket to listen on. A socket in a kubelet's plugins_registry/ directory is registered automatically.
    #[arg(long, value_name = "SOCKET")]
    endpoint: String,
    /// Directory in which volumes are stored.
    #[arg(long, value_parser = host::absolute, value_name = "DIR")]
    dir: PathBuf,
    /// Name of the CSI driver. The kubelets of `cluster` already include a driver with the default name.
    #[arg(long, default_value = LocalVolumes::DRIVER, value_name = "NAME")]
    name: String,
    /// CSI node ID, which is also used as the node's topology value.
    #[arg(long, default_value_t = host::host_name(), value_name = "NAME")]
    node_id: String,
}

impl CsiDriverCommand {
    pub(super) async fn run(self, shutdown: CancellationToken) -> Result<(), Failure> {
        let socket = PathBuf::from(self.endpoint.trim_start_matches("unix://"));
        let volumes =
            Arc::new(LocalVolumes::new(VolumeFolders::new(self.dir)).named(self.name).on_node(&self.node_id));

        let serving = CsiServer::new(volumes.clone()).with_provisioner(volumes).listen(&socket)?;
        shutdown.run_until_cancelled(serving).await;

        // The kubelet deregisters a CSI driver when its socket is removed.
        std::fs::remove_file(&socket)?;
        Ok(())
    }
}
