//! Procedures that change a machine's cluster membership or replace its data.
//!
//! Each procedure reads the current state, plans its steps with a pure function that may refuse, and applies
//! the steps in order. `dry_run` prints the steps instead. After an interruption, repeating the call
//! completes the procedure.

mod drain;
pub(crate) mod join;
mod leave;
pub(crate) mod plan;
mod raise_version;
mod recover;
mod restore;
mod rotate_ca;
mod uninstall;

pub use leave::LeaveProcedure;
pub use raise_version::VersionUpgradeProcedure;
pub use recover::QuorumRecoveryProcedure;
pub use restore::Restore;
pub use rotate_ca::CaRotationProcedure;
pub use uninstall::UninstallProcedure;
