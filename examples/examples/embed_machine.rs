//! Runs a cluster inside another program, and follows its health until Ctrl-C:
//! `cargo run --example embed_machine -- DATA_DIR`. An ordinary user gets a rootless node.
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::process::ExitCode;

use futures::StreamExt;
use kube_cluster::Failure;
use kube_cluster::machine::{self, Machine, MachineConfig};

fn main() -> Result<ExitCode, Failure> {
    // This executable is also each pod's shim.
    if let Some(exit) = machine::run_helper() {
        return Ok(exit);
    }
    run().map(|()| ExitCode::SUCCESS)
}

#[tokio::main]
async fn run() -> Result<(), Failure> {
    let data_dir = std::env::args_os().nth(1).ok_or("usage: embed_machine DATA_DIR")?;
    let config = Machine::enter_rootless(MachineConfig::new(data_dir)).await?;
    let machine = Machine::start(config).await?;
    let version = machine.client().apiserver_version().await?;
    println!("Kubernetes {} is ready", version.git_version);

    tokio::select! {
        () = report_health(&machine) => {}
        signal = tokio::signal::ctrl_c() => signal?,
    }

    Ok(machine.stop().await?)
}

async fn report_health(machine: &Machine) {
    let mut changes = machine.health_changes();
    while let Some(health) = changes.next().await {
        let reasons: Vec<_> = health.conditions.iter().map(|condition| &condition.reason).collect();
        println!("faults: {reasons:?}");
    }
}
