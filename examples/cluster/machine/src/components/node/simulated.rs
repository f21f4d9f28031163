//! Starts the simulated nodes that `--nodes` requests.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use kube_cluster_compose::{Cluster, Failure, Node};
use kube_cluster_programs::progress::Progress;
use kube_node::runtime::fake::FakeRuntime;
use kube_node::{Clock, PodFilesMode};
use tokio::sync::watch;

use super::{base_config, volume_label};
use crate::components::readiness::{is_ready_in_time, wait_until_ready};
use crate::resolve::specs::SimulatedNodesSpec;

/// The address of every simulated node. It is reserved for documentation (RFC 5737).
const NODE_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// Adds the simulated nodes, and waits a limited time for them to become Ready.
pub(crate) async fn start(
    spec: &SimulatedNodesSpec,
    cluster: Cluster,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let count = spec.count;
    if count == 0 {
        return Ok(());
    }

    let supervisor = cluster.assembly().supervisor().clone();
    let spec = spec.clone();
    let (all_ready, ready) = watch::channel(false);

    // A task adds the nodes, so that it can continue after the start has stopped waiting.
    let adding = supervisor.shutdown().run_until_cancelled_owned(async move {
        for index in 0..count {
            cluster.add_node(simulated_node(&spec, index)).await?;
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

fn simulated_node(spec: &SimulatedNodesSpec, index: usize) -> Node {
    let mut config =
        base_config(&spec.data_dir, &spec.cluster_domain, format!("fake-{index}"), vec![NODE_IP]);
    config.files = PodFilesMode::Skip;
    config.seed = index as u64 + 1;
    config.labels = [volume_label()].into();

    let runtime = FakeRuntime::new(Clock::system(), Vec::new());
    Node::with_config(Arc::new(runtime), config)
}
