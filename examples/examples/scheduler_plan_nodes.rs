//! Capacity planning with the scheduler: estimates the nodes that pending pods need, simulates a drain, and
//! reports how well the nodes are bin-packed.
//!
//! `kubectl get nodes,pods -A -o json | cargo run --example scheduler_plan_nodes -- - estimate --like NODE`
//! `kubectl get nodes,pods -A -o json | cargo run --example scheduler_plan_nodes -- - drain NODE`
//! `kubectl get nodes,pods -A -o json | cargo run --example scheduler_plan_nodes -- - pack`
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

mod dump;

use std::cmp::Reverse;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Parser, Subcommand};
use dump::ClusterDump;
use examples::Failure;
use fastrand::Rng;
use kube_sched::framework::{EnabledPlugin, Profile};
use kube_sched::plugins::NodeResourcesFit;
use kube_sched::snapshot::NodeView;
use kube_sched::{NodeInfo, PodInfo, Snapshot, schedule};
use serde_json::json;

/// Plan node capacity by simulating scheduling on a cluster dump.
#[derive(Parser)]
struct PlanNodesFlags {
    /// The output of `kubectl get nodes,pods -A -o json`; `-` reads standard input.
    dump: PathBuf,
    #[command(subcommand)]
    what: PlanCommand,
}

#[derive(Subcommand)]
enum PlanCommand {
    /// Adds nodes until all pending pods fit: first fit, largest pods first.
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
    /// Show each node's utilization, and how few nodes the pods would fit on.
    Pack,
}

fn main() -> Result<(), Failure> {
    let flags = PlanNodesFlags::parse();
    for line in report(&flags.what, ClusterDump::read(&flags.dump)?)? {
        println!("{line}");
    }
    Ok(())
}

fn report(command: &PlanCommand, dump: ClusterDump) -> Result<Vec<String>, Failure> {
    let snapshot = Snapshot::from_objects(&dump.nodes, &dump.pods)?;
    Ok(match command {
        PlanCommand::Estimate { like, max } => {
            let pods = dump.pods.into_iter().map(PodInfo::parse).collect::<Result<Vec<_>, _>>()?;
            let pending = pods.into_iter().filter(|pod| pod.node_name.is_none() && !pod.is_finished());
            let (added, left) =
                estimate(snapshot.fork(), pending.collect(), &node_template(&snapshot, like)?, *max);

            let first = match added {
                0 => "no more nodes are needed".to_owned(),
                1 => format!("1 more node like {like}"),
                more => format!("{more} more nodes like {like}"),
            };
            let left = left.iter().map(|pod| format!("{} would still be pending", pod.key));
            std::iter::once(first).chain(left).collect()
        }
        PlanCommand::Drain { node } => {
            let line = |(pod, placement): DrainedPodPlacement| match placement {
                Ok(node) => format!("{} -> {node}", pod.key),
                Err(message) => format!("{} stays: {message}", pod.key),
            };
            drain(snapshot.fork(), node)?.into_iter().map(line).collect()
        }
        PlanCommand::Pack => pack(&snapshot)?,
    })
}

fn node_template(snapshot: &Snapshot, name: &str) -> Result<NodeInfo, Failure> {
    let info = snapshot.node(name).and_then(|view| view.info());
    let mut node = NodeInfo::clone(info.ok_or_else(|| format!("there is no node {name}"))?);
    node.unschedulable = false;
    node.taints.retain(|taint| !taint.key.starts_with("node.kubernetes.io/"));
    Ok(node)
}

/// Schedules a pod, assumes it on the chosen node in `fork`, and returns the node's name.
fn schedule_and_assume(fork: &mut Snapshot, pod: &PodInfo, profile: &Profile) -> Result<Arc<str>, String> {
    let decision = schedule(fork, pod, profile, &mut Rng::with_seed(1));
    let node = decision.node().cloned().ok_or_else(|| decision.message())?;
    fork.assume(pod, &node);
    Ok(node)
}

/// Returns how many nodes like `template` the pods need, and the pods that remain unschedulable.
fn estimate(
    mut fork: Snapshot,
    mut pods: Vec<PodInfo>,
    template: &NodeInfo,
    max: usize,
) -> (usize, Vec<PodInfo>) {
    largest_first(&mut pods);
    let mut added = 0;
    let mut left = Vec::new();

    let mut profile = dump::profile();
    // A gated pod will need a node too, once its gates are removed.
    profile.plugins.retain(|enabled| enabled.plugin.as_pre_enqueue().is_none());

    for pod in pods {
        if schedule_and_assume(&mut fork, &pod, &profile).is_ok() {
            continue;
        }

        // Keep the new node only if the pod then fits; otherwise discard the snapshot copy that contains the node.
        let mut larger = fork.fork();
        larger.upsert_node(Arc::new(numbered(template, added)));
        if added < max && schedule_and_assume(&mut larger, &pod, &profile).is_ok() {
            fork = larger;
            added += 1;
        } else {
            left.push(pod);
        }
    }

    (added, left)
}

fn largest_first(pods: &mut [PodInfo]) {
    pods.sort_by_key(|pod| Reverse((pod.requests.base.milli_cpu, pod.requests.base.memory)));
}

fn numbered(template: &NodeInfo, number: usize) -> NodeInfo {
    let name = format!("new-{number}");
    let mut node = NodeInfo { name: name.as_str().into(), ..template.clone() };
    node.labels.insert("kubernetes.io/hostname".to_owned(), name);
    node
}

type DrainedPodPlacement = (PodInfo, Result<Arc<str>, String>);

/// Simulates draining a node and returns where each pod would go. Skips DaemonSet and static pods.
fn drain(mut fork: Snapshot, name: &str) -> Result<Vec<DrainedPodPlacement>, Failure> {
    let view = fork.node(name).ok_or_else(|| format!("there is no node {name}"))?;
    let info = view.info().map(|info| NodeInfo::clone(info)).unwrap_or_default();
    let mut pods: Vec<_> = view.pods().iter().filter(|pod| !is_tied_to_node(pod)).cloned().collect();
    pods.sort_by(|a, b| a.key.cmp(&b.key));

    fork.upsert_node(Arc::new(NodeInfo { unschedulable: true, ..info }));
    for pod in &pods {
        fork.remove_pod(&pod.key);
    }

    let profile = dump::profile();
    let moved = pods.iter().map(|pod| {
        let free = unbound(pod)?;
        let placement = schedule_and_assume(&mut fork, &free, &profile);
        Ok((free, placement))
    });
    moved.collect()
}

/// Returns a copy of the pod without `spec.nodeName`.
fn unbound(pod: &PodInfo) -> Result<PodInfo, Failure> {
    let mut object = pod.to_object();
    object.spec.get_or_insert_default().node_name = None;
    Ok(PodInfo::parse(object)?)
}

/// Returns whether a pod is tied to its node, as DaemonSet and static pods are.
fn is_tied_to_node(pod: &PodInfo) -> bool {
    let mut owners = pod.template.metadata.owner_references.iter().flatten();
    owners.any(|owner| matches!(owner.kind.as_str(), "DaemonSet" | "Node"))
}

/// Reports each node's utilization, and how many nodes would suffice if every movable pod went to the fullest
/// node that fits it.
fn pack(snapshot: &Snapshot) -> Result<Vec<String>, Failure> {
    let mut lines: Vec<_> = snapshot.nodes().map(utilization).collect();
    lines.sort_unstable();

    let mut fork = snapshot.fork();
    let profile = bin_packing_profile()?;
    let movable = |view: NodeView<'_>| {
        view.pods().iter().filter(|pod| !is_tied_to_node(pod)).cloned().collect::<Vec<_>>()
    };
    let busy = |snapshot: &Snapshot| snapshot.nodes().filter(|view| !movable(*view).is_empty()).count();

    let mut pods = Vec::new();
    for pod in snapshot.nodes().flat_map(movable) {
        fork.remove_pod(&pod.key);
        pods.push(unbound(&pod)?);
    }

    largest_first(&mut pods);
    let unschedulable =
        pods.iter().filter(|pod| schedule_and_assume(&mut fork, pod, &profile).is_err()).count();

    lines.push(match unschedulable {
        0 => format!(
            "{} pods that can move are on {} nodes and would fit on {}",
            pods.len(),
            busy(snapshot),
            busy(&fork)
        ),
        _ => {
            format!(
                "{unschedulable} of {} pods found no node: packing them anew takes some luck here",
                pods.len()
            )
        }
    });
    Ok(lines)
}

/// Returns a profile that scores nodes only by `MostAllocated`.
fn bin_packing_profile() -> Result<Profile, Failure> {
    let mut profile = dump::profile();
    profile
        .plugins
        .retain(|enabled| enabled.plugin.as_score().is_none() || enabled.plugin.as_filter().is_some());
    profile.plugins.iter_mut().for_each(|enabled| enabled.weight = 0);
    let fit = json!({"scoringStrategy": {"type": "MostAllocated"}});
    for enabled in
        profile.plugins.iter_mut().filter(|enabled| enabled.plugin.name() == NodeResourcesFit::NAME)
    {
        *enabled = EnabledPlugin { plugin: Arc::new(NodeResourcesFit::from_args(&fit)?), weight: 1 };
    }
    Ok(profile)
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
        report(&flags.what, ClusterDump::parse(dump::SAMPLE).unwrap()).unwrap()
    }

    #[test]
    fn estimate_adds_nodes_until_pending_pods_fit() {
        assert_eq!(lines(&["estimate", "--like", "worker-1"]), ["1 more node like worker-1"]);
        let none = lines(&["estimate", "--like", "worker-1", "--max", "0"]);
        assert_eq!(none, ["no more nodes are needed", "shop/batch would still be pending"]);
    }

    #[test]
    fn drain_plan_lists_each_evicted_pod() {
        assert_eq!(lines(&["drain", "worker-1"])[1..], ["shop/web-1 -> worker-2".to_owned()]);
        assert!(lines(&["drain", "worker-1"])[0].starts_with("shop/database-0 -> worker-2"));
        assert!(lines(&["drain", "control-plane"]).is_empty(), "what belongs to the node stays");
    }

    #[test]
    fn pack_reports_utilization_and_minimum_node_count() {
        assert_eq!(
            lines(&["pack"]),
            [
                "control-plane: cpu 20%, memory 6%, 2 of 110 pods",
                "worker-1: cpu 57%, memory 33%, 3 of 110 pods",
                "worker-2: cpu 20%, memory 9%, 2 of 110 pods",
                "3 pods that can move are on 2 nodes and would fit on 1",
            ]
        );
    }
}
