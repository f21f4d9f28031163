//! Explains why pods are pending, and whether another node would help.
//!
//! `kubectl get no,po,ds,pdb,pv,pvc,sc -A -o json | cargo run --example scheduler_why_pending -- - [--add-node-like NODE]`
//!
//! Copy the directory `dump` with this file.
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

mod dump;

use std::path::PathBuf;

use clap::Parser;
use kube_cluster::Failure;
use kube_sched::{PodInfo, Simulation};

/// Explain why each pending pod in a cluster dump is not scheduled. Each is tried alone.
#[derive(Parser)]
struct WhyPendingFlags {
    /// The output of `kubectl get no,po,ds,pdb,pv,pvc,sc -A -o json`; `-` reads standard input.
    dump: PathBuf,
    /// Explain only this pod, given as NAMESPACE/NAME.
    #[arg(long)]
    pod: Option<String>,
    /// Also simulate adding an empty, ready copy of this node.
    #[arg(long, value_name = "NODE")]
    add_node_like: Option<String>,
}

fn main() -> Result<(), Failure> {
    let flags = WhyPendingFlags::parse();
    let cluster = dump::load(&flags.dump)?;
    dump::print(&explanations(&flags, &cluster)?, &cluster);
    Ok(())
}

fn explanations(flags: &WhyPendingFlags, cluster: &Simulation) -> Result<Vec<String>, Failure> {
    let mut larger = None;
    if let Some(like) = &flags.add_node_like {
        let mut fork = cluster.fork();
        fork.add_node_like(like, "one-more")?;
        larger = Some(fork);
    }

    let selected =
        cluster.pending().iter().filter(|pod| flags.pod.as_deref().is_none_or(|key| key == &*pod.key));
    let mut lines: Vec<_> = selected.flat_map(|pod| explain(cluster, larger.as_ref(), pod)).collect();
    if lines.is_empty() {
        lines.push("no such pod is pending".to_owned());
    }
    Ok(lines)
}

fn explain(cluster: &Simulation, larger: Option<&Simulation>, pod: &PodInfo) -> Vec<String> {
    let Some(decision) = cluster.explain(pod) else {
        return vec![format!("{}: is left to the scheduler {}", pod.key, pod.scheduler_name())];
    };
    let mut lines = vec![format!("{}: {}", pod.key, decision.message())];
    if decision.node().is_some() || decision.refused_pod.is_some() {
        return lines;
    }

    for rejection in decision.rejections(cluster.snapshot()) {
        lines.push(format!("  {}: {}: {}", rejection.plugin, rejection.reason, rejection.nodes.join(", ")));
    }
    if let Some(preemption) = &decision.preemption {
        let node = cluster.snapshot().view(preemption.node).name();
        lines.push(format!("  would run on {node} once {} are evicted", preemption.victims.join(", ")));
    }

    if let Some(larger) = larger
        && let Some(decision) = larger.explain(pod)
    {
        lines.push(format!("  with one more node: {}", decision.message()));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn why_pending_explains_every_pending_pod() {
        let lines = |args: &[&str]| {
            let flags = WhyPendingFlags::parse_from([&["why", "-"], args].concat());
            explanations(&flags, &dump::sample()).unwrap()
        };
        assert_eq!(
            lines(&["--add-node-like", "worker-1"]),
            [
                "shop/batch: 0/3 nodes are available: 1 node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }, 2 Insufficient cpu. \
                 no new claims to deallocate, preemption: 0/3 nodes are available: 1 Preemption is not helpful for scheduling, 2 No preemption victims found for incoming pod.",
                "  NodeResourcesFit: Insufficient cpu: worker-1, worker-2",
                "  TaintToleration: node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }: control-plane",
                "  with one more node: fits on node one-more",
                "shop/database-1: fits on node worker-2",
                "shop/held: 0/3 nodes are available: waiting for scheduling gates: [example.com/quota].",
            ]
        );
        assert_eq!(lines(&["--pod", "shop/web-1"]), ["no such pod is pending"]);
    }
}
