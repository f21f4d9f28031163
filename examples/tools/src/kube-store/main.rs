//! The `kube-store` binary, an etcd-compatible server.

use std::process::ExitCode;

use examples::{Allocator, programs};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    programs::etcd::kube_store()
}
