//! Runs the scheduler without an API server, to show which node a pod would get or why it is unschedulable.
//!
//! `cargo run --example embed_scheduler`
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use kube_sched::{NodeInfo, PodInfo, Simulation};

fn main() -> Result<(), kube_sched::Error> {
    let mut cluster = Simulation::default();
    cluster.add_node(NodeInfo::builder("small").cpu(2).memory("8Gi").build()?);
    cluster.add_node(NodeInfo::builder("large").cpu(8).memory("8Gi").build()?);

    for (name, cpu) in [("modest", 1), ("greedy", 6), ("impossible", 64)] {
        let placement = cluster.place(&PodInfo::builder(name).cpu(cpu).build()?);
        match placement.node {
            Some(node) => println!("{name} goes to {node}"),
            None => println!("{name} stays pending: {}", placement.message),
        }
    }
    Ok(())
}
