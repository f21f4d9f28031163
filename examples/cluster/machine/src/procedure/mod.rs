//! Procedures that change a machine's cluster membership or replace its data.
//!
//! Each procedure gathers facts, turns them into steps with a pure function that may refuse, and applies the
//! steps in order. `dry_run` prints the steps instead. After an interruption, repeating the call completes
//! the procedure.

mod drain;
pub(crate) mod join;
mod leave;
pub(crate) mod plan;
mod raise_version;
mod recover;
mod restore;
mod rotate_ca;

pub use leave::Leave;
pub use raise_version::RaiseVersion;
pub use recover::Recover;
pub use restore::Restore;
pub use rotate_ca::RotateCa;
