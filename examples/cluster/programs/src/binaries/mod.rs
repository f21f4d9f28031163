//! The entry point of each binary. `cluster` acts as a control plane component when invoked under that
//! component's name, as in static pods.

pub mod cloud_controller_manager;
pub mod etcd;
pub mod etcdctl;
#[expect(missing_docs, reason = "internal")]
pub mod kube_apiserver;
#[expect(missing_docs, reason = "internal")]
pub mod kube_controller_manager;
pub mod kube_dns;
pub mod kube_proxy;
#[expect(missing_docs, reason = "internal")]
pub mod kubelet;
#[expect(missing_docs, reason = "internal")]
pub mod role_arguments;
pub mod scheduler;

use std::path::Path;
use std::process::ExitCode;

use kube_sched::framework::Registry;

/// A binary's `main` function, which parses the command line and runs to completion.
pub type Program = fn() -> ExitCode;

/// The entry points, by binary name.
const PROGRAMS: [(&str, Program); 6] = [
    ("etcd", etcd::main),
    ("etcdctl", etcdctl::main),
    ("kube-apiserver", kube_apiserver::main),
    ("kube-controller-manager", kube_controller_manager::main),
    ("kube-dns", kube_dns::main),
    ("kube-scheduler", || scheduler::main(Registry::default())),
];

/// Calls [`kube_node::shim::maybe_run`], with shims that release the allocator's free memory.
pub fn maybe_run_shim() {
    kube_node::internal::shim::maybe_run_with(crate::system::allocator::collect_free_memory);
}

/// Returns the names under which the executable is installed.
pub fn names() -> impl Iterator<Item = &'static str> {
    PROGRAMS.iter().map(|(name, _)| *name)
}

/// Returns the entry point that matches this process's `argv[0]`, if any.
pub fn started_as() -> Option<Program> {
    let started_as = std::env::args_os().next()?;
    let name = Path::new(&started_as).file_name()?.to_str()?;
    PROGRAMS.iter().find(|(known, _)| *known == name).map(|(_, program)| *program)
}

#[cfg(test)]
mod tests {
    use crate::node::demo_image::ROLE_COMMANDS;

    #[test]
    fn control_plane_image_has_a_command_for_each_entry_point() {
        assert_eq!(Vec::from_iter(super::names()), ROLE_COMMANDS);
    }
}
