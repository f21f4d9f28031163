//! Deterministic simulation of a Raft group with fault injection, on one thread and in virtual time: the same seed
//! gives the same run.
//!
//! Requires the `testing` and `raft` features.
//!
//! The members are real; network, disk and clock are simulated. Messages are lost, duplicated, delayed, reordered,
//! corrupted and partitioned in one or both directions; processes crash and pause; unsynced writes are lost or torn;
//! syncs fail, which stops the member; clocks drift; members are added, promoted and removed, and lose their disks.
//! Raft's invariants are checked after every step, and the histories of clients and watchers at the end. [`scenario`]
//! lists the injected bugs that show that each invariant detects something; [`exercise`] tests any store as a black
//! box.
//!
//! ```
//! use kube_store::internal::simulation::{Mutation, Settings, run};
//!
//! let report = run(7, &Settings::default()).unwrap();
//! assert!(report.answered > 0);
//! // A simulation is worth something if it finds planted faults.
//! let broken = Settings { mutation: Some(Mutation::ApplyUncommitted), ..Settings::default() };
//! assert!((0..200).any(|seed| run(seed, &broken).is_err()));
//! ```

mod clients;
mod disk;
mod event_loop;
mod faults;
mod faulty_store;
mod installs;
mod invariants;
mod linearizability;
mod model_test;
mod network;
mod rule;
pub mod scenario;
#[cfg(test)]
mod tests;
mod watch_check;
mod watcher;

use std::collections::BTreeMap;
use std::time::Duration;

pub use self::faulty_store::{FaultyStore, StoreFault};
pub use self::installs::InstallStep;
pub use self::model_test::{ModelTestEnvironment, ModelTestReport, SingleStoreEnvironment, exercise};
pub use self::rule::{Invariant, InvariantResult, InvariantViolation};
pub use self::scenario::Scenario;
pub use self::watch_check::{History, RecordedWatch, RecordedWatchResponse};
pub use crate::raft::mutation::Mutation;

/// The parameters of a simulation run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The initial number of members. Defaults to 3.
    pub members: u64,
    /// The number of clients, each with one operation in flight at a time. Defaults to 4.
    pub clients: usize,
    /// The number of keys that the clients share. Defaults to 3.
    pub keys: usize,
    /// The virtual time during which faults are injected; a fault-free period follows. Defaults to 5 s.
    pub duration: Duration,
    /// The set of client operations and faults. Defaults to all of them.
    pub variety: OperationMix,
    /// Whether leaders use lease-based reads; clock drift stays below the configured bound. Default false.
    pub lease_reads: bool,
    /// Whether snapshots are frequent and have many chunks, and members often crash while installing one. Default
    /// false.
    pub interrupt_snapshots: bool,
    /// Whether the only faults are lost frames and repeatedly removing the leader of a two-member group. The
    /// remaining members must then always converge. Defaults to false.
    pub removes_leaders: bool,
    /// A bug to inject. Defaults to `None`.
    pub mutation: Option<Mutation>,
}

/// The set of client operations and faults in a run. The same seed gives a different run with each set, so a
/// test that relies on a seed must fix the set too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationMix {
    /// Excludes transactions that read old revisions, keep-alives of granted leases, compaction of the latest
    /// revision, and full disks.
    Narrow,
    /// Includes all operations and faults.
    Wide,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            members: 3,
            clients: 4,
            keys: 3,
            duration: Duration::from_secs(5),
            variety: OperationMix::Wide,
            lease_reads: false,
            interrupt_snapshots: false,
            removes_leaders: false,
            mutation: None,
        }
    }
}

/// Statistics of a run that upheld all invariants.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The number of client operations.
    pub operations: usize,
    /// The number of client operations that got a response.
    pub answered: usize,
    /// The number of terms that had a leader.
    pub leaders: usize,
    /// The number of member crashes.
    pub crashes: usize,
    /// The number of snapshots installed.
    pub snapshots: usize,
    /// The number of crashes during a snapshot install, by phase.
    pub interrupted: BTreeMap<InstallStep, usize>,
    /// The number of interrupted snapshot installs on members that joined later.
    pub interrupted_joins: usize,
    /// The number of completed membership changes.
    pub changes: usize,
    /// Whether the group ended without a quorum, and so was not required to converge.
    pub stuck: bool,
    /// A hash of all simulation events, in order.
    pub digest: u64,
}

/// An invariant violation in a run.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{broken}")]
pub struct Violation {
    /// The violated invariant, with details.
    pub broken: InvariantViolation,
    /// The last trace lines before the violation.
    pub trace: Vec<String>,
}

/// Runs the simulation of `seed`.
///
/// # Errors
/// Returns the first invariant violation.
pub fn run(seed: u64, settings: &Settings) -> Result<Report, Violation> {
    let mut simulation = event_loop::Simulation::new(seed, settings);

    // A panic in a member, such as a failed assertion, also counts as a violation.
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| simulation.run()));
    let broken = match outcome {
        Ok(Ok(())) => return Ok(simulation.report()),
        Ok(Err(violation)) => violation,
        Err(panic) => {
            Invariant::Runs.violation(format!("a member panicked: {}", panic_message(panic.as_ref())))
        }
    };
    Err(Violation { broken, trace: simulation.trace() })
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    match panic.downcast_ref::<String>() {
        Some(text) => text,
        None => panic.downcast_ref::<&str>().copied().unwrap_or("without a word"),
    }
}
