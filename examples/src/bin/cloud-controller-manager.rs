//! The standalone cloud-controller-manager binary.

use std::process::ExitCode;

use kube_cluster::cli::{Allocator, programs};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    programs::cloud_controller_manager::main()
}
