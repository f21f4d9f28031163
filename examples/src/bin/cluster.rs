//! Runs a complete Kubernetes cluster in one process: `cargo run --release --bin cluster`.

use std::process::ExitCode;

use kube_cluster::cli::{Allocator, cluster};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    cluster::main()
}
