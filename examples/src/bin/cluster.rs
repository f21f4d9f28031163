//! Runs a complete Kubernetes cluster in one process: `cargo run --bin cluster`.

use std::process::ExitCode;

use kube_cluster::cli::Allocator;
use kube_cluster::cli::cluster::CliRunner;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    CliRunner::default().version(env!("BUILD_VERSION")).main()
}
