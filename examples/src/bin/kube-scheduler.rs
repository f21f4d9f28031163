//! The standalone kube-scheduler binary. Works with any Kubernetes API server.

use std::process::ExitCode;

use kube_cluster::cli::{Allocator, scheduler};
use kube_cluster::kube_sched::framework::Registry;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    scheduler::main(Registry::default())
}
