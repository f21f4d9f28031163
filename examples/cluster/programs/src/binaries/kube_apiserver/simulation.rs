//! Runs controllers and simulated nodes inside the API server process, for envtest, which starts only etcd
//! and kube-apiserver.

use std::sync::Arc;

use kube_api::ApiServer;
use kube_api::node::TlsConnector;
use kube_cluster_compose::{Cluster, Failure};

#[derive(clap::Args, Clone, Debug)]
pub struct SimulatedClusterFlags {
    /// Also run the built-in controllers, including the garbage collector. For tests.
    #[arg(long)]
    with_controllers: bool,
    /// Also run the controllers, the scheduler and this many simulated nodes. For tests.
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    simulated_nodes: usize,
}

impl SimulatedClusterFlags {
    /// Converts these settings back to command-line arguments.
    pub fn args(&self) -> Vec<String> {
        let nodes = (self.simulated_nodes > 0).then(|| format!("--simulated-nodes={}", self.simulated_nodes));
        self.with_controllers.then(|| "--with-controllers".to_owned()).into_iter().chain(nodes).collect()
    }

    /// Starts the API server and, if the flags request it, an in-process cluster that runs until it is dropped.
    pub(super) async fn start(
        &self,
        api: kube_api::Builder,
        kubelets: Option<TlsConnector>,
    ) -> Result<(ApiServer, Option<Cluster>), Failure> {
        let kubelets = kubelets.into_iter().map(|kubelets| Arc::new(kubelets) as _);
        if self.args().is_empty() {
            return Ok((kubelets.fold(api, kube_api::Builder::node_connector).build().await?, None));
        }
        // envtest does not enable the Node authorizer.
        let builder = Cluster::builder().api_server(|_| api).privileged_components();
        let builder = kubelets
            .fold(builder, kube_cluster_compose::Builder::node_connector)
            .simulated_nodes(self.simulated_nodes);
        let cluster =
            if self.simulated_nodes > 0 { builder } else { builder.without_scheduler() }.start().await?;
        Ok((cluster.api().clone(), Some(cluster)))
    }
}
