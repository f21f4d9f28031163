//! Procedures that change a machine's place in a cluster, or replace its data.
//!
//! Each observes facts, turns them into steps by a pure function that may refuse, and applies those in order. `dry_run` prints the
//! steps instead. After an interruption the same call completes the procedure.

mod drain;
mod leave;
mod leave_control_plane;
pub(crate) mod plan;
mod recover;
mod restore;
pub mod rotate_ca;

pub use leave::Leave;
pub use recover::Recover;
pub use restore::Restore;
