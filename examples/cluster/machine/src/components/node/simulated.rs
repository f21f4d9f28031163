//! Starts the simulated nodes that `--nodes` requests.

use std::net::IpAddr;
use std::sync::Arc;

use kube_cluster_compose::{Cluster, Failure, Node};
use kube_cluster_programs::progress::Progress;
use kube_node::runtime::fake::FakeRuntime;
use kube_node::{Clock, PodFilesMode};
use tokio::sync::watch;

use super::{base_config, volume_label};
use crate::components::readiness::{is_ready_in_time, wait_until_ready};
use crate::resolve::specs::SimulatedNodesSpec;

pub(crate) async fn start(
    spec: &SimulatedNodesSpec,
    cluster: Cluster,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let count = spec.count;
    let supervisor = cluster.assembly().supervisor().clone();
    if count == 0 {
        return Ok(());
    }

    let spec = spec.clone();
    let (all_ready, ready) = watch::channel(false);

    let adding = supervisor.shutdown().run_until_cancelled_owned(async move {
        for n in 0..count {
            let mut config = base_config(
                &spec.data_dir,
                &spec.cluster_domain,
                format!("fake-{n}"),
                vec![IpAddr::from([192, 0, 2, 1])],
            );
            config.files = PodFilesMode::Skip;
            config.seed = n as u64 + 1;
            config.labels = [volume_label()].into();

            cluster
                .add_node(Node::with_config(Arc::new(FakeRuntime::new(Clock::system(), Vec::new())), config))
                .await?;
        }

        all_ready.send_replace(true);
        Ok::<_, Failure>(())
    });

    supervisor.spawn("simulated nodes", async move { adding.await.unwrap_or(Ok(())) });

    if is_ready_in_time("the set of simulated nodes", wait_until_ready(ready)).await? {
        progress.ready("fake nodes", &format!("{count} simulated nodes are Ready"));
    }
    Ok(())
}
