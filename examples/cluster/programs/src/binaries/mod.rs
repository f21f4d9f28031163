//! Every binary as a function. `cluster` is also the roles of a control plane when it is started under their names, as static pods do.

pub mod cloud_controller_manager;
pub mod etcd;
pub mod kube_apiserver;
pub mod kube_controller_manager;
pub mod kube_proxy;
pub mod kubelet;

use std::path::Path;
use std::process::ExitCode;

use kube_sched::framework::Registry;

use crate::{etcdctl, scheduler};

/// A program: reads its command line, and runs until it is done.
pub type Program = fn() -> ExitCode;

/// The programs by name.
const PROGRAMS: [(&str, Program); 5] = [
    ("etcd", etcd::main),
    ("etcdctl", etcdctl::main),
    ("kube-apiserver", kube_apiserver::main),
    ("kube-controller-manager", kube_controller_manager::main),
    ("kube-scheduler", || scheduler::main(Registry::default())),
];

/// The names under which the executable is installed.
pub fn names() -> impl Iterator<Item = &'static str> {
    PROGRAMS.iter().map(|(name, _)| *name)
}

/// The program with the name that this process was started by, if it is one of these.
pub fn started_as() -> Option<Program> {
    let started_as = std::env::args_os().next()?;
    let name = Path::new(&started_as).file_name()?.to_str()?;
    PROGRAMS.iter().find(|(known, _)| *known == name).map(|(_, program)| *program)
}
