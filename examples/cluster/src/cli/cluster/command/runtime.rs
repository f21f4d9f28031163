//! The `cluster runtime` subcommand, which runs the embedded container runtime without a kubelet.

use std::path::PathBuf;

use clap::Args;
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::node_role::{CniFlags, ImageOptions, cni, cri, images, pod_network};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{host, systemd};
use kube_node::seam::{Runtime, SandboxFilter};
use tokio_util::sync::CancellationToken;

/// Flags of `cluster runtime`.
#[derive(Args, Debug)]
pub(super) struct RuntimeCommand {
    /// Directory for images, containers and the socket cri.sock.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
    /// This node's pod CIDRs, for use without a kubelet that reports them.
    #[arg(long, value_delimiter = ',', value_name = "CIDRS")]
    pod_cidr: Vec<IpNet>,
    /// The cluster's pod CIDRs; traffic between them is not masqueraded.
    #[arg(long, value_delimiter = ',', value_name = "CIDRS")]
    cluster_cidr: Vec<IpNet>,
    /// Mirrors, credentials and certificates of registries, in the format of k3s [default: registries.yaml in the data directory].
    #[arg(long, value_parser = host::absolute, value_name = "FILE")]
    private_registry: Option<PathBuf>,
    #[command(flatten)]
    network: CniFlags,
}

impl RuntimeCommand {
    /// Serves CRI until `shutdown` is cancelled. Containers keep running afterwards.
    pub(super) async fn run(self, shutdown: CancellationToken) -> Result<(), Failure> {
        let dir = &self.data_dir;
        let mut progress = Progress::new();

        // Opening the runtime in a copy of a running node's directory would kill that node's containers.
        kube_cluster_machine::internal::refuse_copy_of_running(dir)?;
        let _state_dir_lock = DataDir::inspect(dir)?.open()?;

        let mut options = ImageOptions::default();
        options.private_registry.clone_from(&self.private_registry);
        let built_in_network = pod_network(dir, &self.cluster_cidr, None)?;
        let network = cni::choose(&self.network.into(), dir, built_in_network).await?;
        let (runtime, background_work) = images::open_without_cri(&options, dir, network).await?;

        // Without the flag, the pod CIDRs come from the kubelet, and are kept in a file for the next start.
        let mut server = cri::server(dir, &runtime);
        if self.pod_cidr.is_empty() {
            server = server.with_pod_cidr_file(dir.join("pod-cidrs"));
        } else {
            runtime.set_pod_cidrs(&self.pod_cidr).await?;
        }
        let serving = cri::listen(dir, server).await?;

        let socket = dir.join(cri::SOCKET);
        let adopted = runtime.sandboxes(&SandboxFilter::default()).await?.len();
        progress.ready("containers", &format!("unix://{}, {adopted} pods adopted", socket.display()));
        systemd::notify("READY=1");

        shutdown.run_until_cancelled(async { tokio::join!(background_work, serving) }).await;
        Ok(())
    }
}
