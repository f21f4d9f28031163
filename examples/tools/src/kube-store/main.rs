//! The `kube-store` binary, an etcd-compatible server.

use std::process::ExitCode;

// Only tests use this crate, but a dev-dependency cannot be optional.
#[cfg(feature = "etcd-client")]
use etcd_client as _;
use kube_cluster::cli::Allocator;
use kube_cluster_programs::binaries::etcd;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    etcd::kube_store()
}
