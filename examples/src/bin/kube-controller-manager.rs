//! The standalone kube-controller-manager binary.

use std::process::ExitCode;

use kube_cluster::cli::{Allocator, programs};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    kube_cluster::cli::install_tls_provider();
    programs::kube_controller_manager::main()
}
