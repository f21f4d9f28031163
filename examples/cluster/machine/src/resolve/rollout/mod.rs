//! Decides which of a machine's requested settings it runs with. `checks` and `proposal` do no I/O.

mod checks;
mod proposal;
mod startup;
#[cfg(test)]
mod tests;

pub(crate) use checks::check;
pub(crate) use proposal::{Proposal, SWITCH_TOGETHER};
pub(crate) use startup::{headroom, preview, rejections, stage, with_trial};
