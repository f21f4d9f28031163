//! Capacity planning with the scheduler: estimates the nodes that pending pods need, simulates a drain, and
//! reports how well the nodes are bin-packed.
//!
//! `kubectl get no,po,ds,pdb,pv,pvc,sc -A -o json | cargo run --example scheduler_plan_nodes -- - estimate --like NODE`
//! `kubectl get no,po,ds,pdb,pv,pvc,sc -A -o json | cargo run --example scheduler_plan_nodes -- - drain NODE`
//! `kubectl get no,po,ds,pdb,pv,pvc,sc -A -o json | cargo run --example scheduler_plan_nodes -- - pack`
//!
//! Copy the directory `dump` with this file.
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

mod dump;

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use kube_cluster::Failure;
use kube_sched::Simulation;
use kube_sched::simulation::Placement;
use kube_sched::snapshot::NodeView;

/// Plan node capacity by simulating scheduling on a cluster dump.
#[derive(Parser)]
struct PlanNodesFlags {
    /// The output of `kubectl get no,po,ds,pdb,pv,pvc,sc -A -o json`; `-` reads standard input.
    dump: PathBuf,
    #[command(subcommand)]
    what: PlanCommand,
}

#[derive(Subcommand)]
enum PlanCommand {
    /// Adds nodes as long as that helps a pending pod.
    Estimate {
        /// Name of the existing node to use as the template for new nodes.
        #[arg(long, value_name = "NODE")]
        like: String,
        /// Maximum number of nodes to add.
        #[arg(long, default_value_t = 100)]
        max: usize,
    },
    /// Simulate draining a node, and show where each of its pods would be scheduled.
    Drain {
        /// Name of the node to drain.
        node: String,
    },
    /// Show each node's utilization, and which nodes could go.
    Pack,
}

fn main() -> Result<(), Failure> {
    let flags = PlanNodesFlags::parse();
    let mut cluster = dump::load(&flags.dump)?;
    dump::print(&report(&flags.what, &mut cluster)?, &cluster);
    Ok(())
}

fn report(command: &PlanCommand, cluster: &mut Simulation) -> Result<Vec<String>, Failure> {
    match command {
        PlanCommand::Estimate { like, max } => estimate(cluster, like, *max),
        PlanCommand::Drain { node } => drain(cluster, node),
        PlanCommand::Pack => Ok(pack(cluster)),
    }
}

fn estimate(cluster: &mut Simulation, like: &str, max: usize) -> Result<Vec<String>, Failure> {
    cluster.place_pending();

    let mut added = 0;
    while added < max {
        // The fork with the new node is kept only if that helps a pod.
        let mut larger = cluster.fork();
        larger.add_node_like(like, &format!("new-{added}"))?;
        if larger.place_pending().iter().all(|placement| placement.node.is_none()) {
            break;
        }
        *cluster = larger;
        added += 1;
    }

    let mut lines = vec![format!("nodes like {like} to add: {added}")];
    lines.extend(cluster.pending().iter().map(|pod| format!("{} would still be pending", pod.key)));
    Ok(lines)
}

fn describe_placement(placement: &Placement) -> String {
    match &placement.node {
        Some(node) => format!("{} -> {node}", placement.pod.key),
        None => format!("{} stays pending: {}", placement.pod.key, placement.message),
    }
}

fn drain(cluster: &mut Simulation, node: &str) -> Result<Vec<String>, Failure> {
    let drain = cluster.drain(&[node])?;

    let mut lines: Vec<_> = drain.placements.iter().map(describe_placement).collect();
    lines.extend(drain.lost.iter().map(|pod| format!("{pod} is not replaced")));
    lines.extend(
        drain.host_paths.iter().chain(&drain.empty_dirs).map(|pod| format!("{pod} loses local data")),
    );
    lines.extend(drain.blocking_budgets.iter().map(|budget| format!("the budget {budget} blocks the drain")));
    Ok(lines)
}

fn pack(cluster: &mut Simulation) -> Vec<String> {
    let mut lines: Vec<_> = cluster.snapshot().nodes().map(utilization).collect();
    let consolidation = cluster.consolidate();
    lines.extend(consolidation.removed.iter().map(|(node, _)| format!("{node} could go")));
    lines.extend(consolidation.kept.iter().map(|(node, reason)| format!("{node} stays: {reason}")));
    lines
}

fn utilization(node: NodeView<'_>) -> String {
    let total = node.allocatable();
    let used = node.requested();
    let percent = |used: i64, total: i64| used.saturating_mul(100).checked_div(total).unwrap_or_default();
    format!(
        "{}: cpu {}%, memory {}%, {} of {} pods",
        node.name(),
        percent(used.milli_cpu, total.milli_cpu),
        percent(used.memory, total.memory),
        used.pods,
        total.pods
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(args: &[&str]) -> Vec<String> {
        let flags = PlanNodesFlags::parse_from([&["plan", "-"], args].concat());
        report(&flags.what, &mut dump::sample()).unwrap()
    }

    #[test]
    fn estimate_adds_nodes_until_pending_pods_fit() {
        let gated = "shop/held would still be pending";
        assert_eq!(lines(&["estimate", "--like", "worker-1"]), ["nodes like worker-1 to add: 1", gated]);
        let none = lines(&["estimate", "--like", "worker-1", "--max", "0"]);
        assert_eq!(none, ["nodes like worker-1 to add: 0", "shop/batch would still be pending", gated]);
    }

    #[test]
    fn drain_plan_lists_each_evicted_pod() {
        assert_eq!(lines(&["drain", "worker-1"])[1..], ["shop/web-1 -> worker-2".to_owned()]);
        assert!(lines(&["drain", "worker-1"])[0].starts_with("shop/database-0 stays pending"));
        assert!(lines(&["drain", "control-plane"]).is_empty(), "what belongs to the node stays");
    }

    #[test]
    fn pack_reports_utilization_and_needed_nodes() {
        assert_eq!(
            lines(&["pack"]),
            [
                "control-plane: cpu 20%, memory 6%, 2 of 110 pods",
                "worker-1: cpu 57%, memory 33%, 3 of 110 pods",
                "worker-2: cpu 20%, memory 9%, 2 of 110 pods",
                "control-plane stays: it is a control plane node",
                "worker-1 stays: it holds the PersistentVolume disk-0",
                "worker-2 stays: it holds the PersistentVolume disk-1",
            ]
        );
    }
}
