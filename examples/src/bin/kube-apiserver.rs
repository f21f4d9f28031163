//! The standalone kube-apiserver binary.

use std::process::ExitCode;

use kube_cluster::cli::{Allocator, programs};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    programs::kube_apiserver::main()
}
