//! Benchmarks our controller manager, and upstream's if given. Each runs as a process and connects over TLS
//! to our in-process API server with hollow nodes.

mod harness;
mod hollow;
mod program;
mod workloads;

use std::path::{Path, PathBuf};

use super::Measurement;
use crate::Failure;
use crate::measurement::pair;

use workloads::ControllerWorkload;

/// The binary name of both our controller manager and upstream's.
const PROGRAM: &str = "kube-controller-manager";

/// The options of the controller manager benchmark.
#[derive(clap::Args)]
pub(crate) struct ControllerBenchOptions {
    /// Run only this workload.
    #[arg(long, value_enum, value_name = "NAME")]
    workload: Option<ControllerWorkload>,
    /// Scale each workload's object count to this percentage.
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=100))]
    percent: u8,
    /// Path to our controller manager [default: the kube-controller-manager next to this binary].
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

/// Runs each workload with our controller manager and with the one in `peer_bin`.
///
/// # Errors
/// Fails if a controller manager cannot start or does not finish a workload.
pub(crate) async fn run(
    peer_bin: Option<&Path>,
    options: &ControllerBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    let ours = match &options.program {
        Some(program) => program.clone(),
        None => std::env::current_exe()?.with_file_name(PROGRAM),
    };
    let mut figures = Vec::new();
    let percent = options.percent.into();
    let is_selected = |workload: &ControllerWorkload| options.workload.is_none_or(|only| only == *workload);
    for workload in ControllerWorkload::ALL.into_iter().filter(is_selected) {
        let mut measured = workload.run(&ours, percent).await?;
        if let Some(peer_bin) = peer_bin {
            let peer = workload.run(&peer_bin.join(PROGRAM), percent).await?;
            measured = pair(measured, &peer);
        }
        figures.extend(measured);
    }
    Ok(figures)
}
