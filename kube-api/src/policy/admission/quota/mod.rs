//! ResourceQuota: what the objects of a namespace may add up to.
//!
//! Everything here is a function of values. The registry writes an object and what its quotas say after it in one transaction (see
//! `registry/charge.rs`), so that however many are created at once, none gets what is not there.

mod charge;
mod scope;
mod usage;

#[cfg(test)]
mod tests;

pub(crate) use charge::{Change, charge, constraints, count, uncounted};
pub(crate) use usage::is_counted;
