//! The entry points of an executable that runs a machine, or one of its helper processes.

use std::process::ExitCode;

use kube_cluster_compose::Failure;
use kube_cluster_programs::logging::{LogFlags, LogSetup};
use kube_cluster_programs::{binaries, demo, role_logs, roles};
use tokio::runtime::Builder;
use tokio_util::sync::CancellationToken;

use crate::components::dns::standby;
use crate::host::{cni_plugin, helper_hook};
use crate::machine::rootless_entry;
use crate::named;
use crate::procedures::helper_process::HelperProcess;

/// The entry point for a binary that runs a machine. Sets up logging and tokio, and calls `run` with a token
/// that SIGINT and SIGTERM cancel.
///
/// Call this function first in `main`. The same executable also serves as each pod's shim, the CNI plugin,
/// the holder of a rootless node's namespaces, the demo image's binaries and the static pods' binaries; in those
/// cases `run` is not called.
pub fn main<F: Future<Output = Result<(), Failure>>>(run: impl FnOnce(CancellationToken) -> F) -> ExitCode {
    main_with(|| (Builder::new_multi_thread(), LogSetup::server(LogFlags::default()), run))
}

/// Like [`main`], but `prepare` first chooses the runtime and how to log, for example from the command line.
pub fn main_with<R, F>(prepare: impl FnOnce() -> (Builder, LogSetup<'static>, R)) -> ExitCode
where
    R: FnOnce(CancellationToken) -> F,
    F: Future<Output = Result<(), Failure>>,
{
    if let Some(exit) = run_helper() {
        return exit;
    }

    role_logs::keep();
    let (runtime, log, run) = prepare();
    roles::main_on(runtime, log, run)
}

/// Runs the helper role for which a machine has started this executable, such as a pod's shim, and returns its exit
/// code or exits. Returns `None` in the program itself.
///
/// A program that sets up logging and tokio by itself calls this instead of [`main`], before it starts any thread.
#[must_use = "a helper process must exit with this code"]
pub fn run_helper() -> Option<ExitCode> {
    helper_hook::install();
    binaries::maybe_run_shim();
    demo::maybe_run();

    cni_plugin::maybe_run()
        .or_else(|| binaries::started_as().map(|program| program()))
        .or_else(standby::maybe_run)
        .or_else(named::maybe_run)
        .or_else(rootless_entry::maybe_run)
        .or_else(HelperProcess::maybe_run)
}
