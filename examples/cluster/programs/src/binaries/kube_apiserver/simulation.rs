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
        let mut args = Vec::new();
        if self.with_controllers {
            args.push("--with-controllers".to_owned());
        }
        if self.simulated_nodes > 0 {
            args.push(format!("--simulated-nodes={}", self.simulated_nodes));
        }
        args
    }

    /// Starts the API server and, if the flags request it, an in-process cluster that runs until it is dropped.
    pub(super) async fn start(
        &self,
        mut api: kube_api::Builder,
        kubelets: Option<TlsConnector>,
    ) -> Result<(ApiServer, Option<Cluster>), Failure> {
        if !self.with_controllers && self.simulated_nodes == 0 {
            if let Some(connector) = kubelets {
                api = api.node_connector(Arc::new(connector));
            }
            return Ok((api.build().await?, None));
        }

        // envtest does not enable the Node authorizer.
        let mut builder = Cluster::builder().api_server(|_| api).privileged_components();
        if let Some(connector) = kubelets {
            builder = builder.node_connector(Arc::new(connector));
        }
        builder = builder.simulated_nodes(self.simulated_nodes);
        if self.simulated_nodes == 0 {
            builder = builder.without_scheduler();
        }

        let cluster = builder.start().await?;
        Ok((cluster.api().clone(), Some(cluster)))
    }
}
