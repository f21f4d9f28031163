//! ResourceQuota admission, which limits the total resource usage of a namespace.
//!
//! This module contains only pure functions. The registry writes an object and its updated quotas in one
//! transaction (see `registry/quota_write.rs`), so concurrent creates cannot exceed a quota.

mod charge;
mod error;
mod ledger;
mod scope;
mod usage;

#[cfg(test)]
mod tests;

pub(crate) use charge::{
    QuotaObjectChange, calculate_usage, charge, check_constraints, resources_without_usage,
};
pub use error::QuotaError;
pub use ledger::QuotaLedger;
pub(crate) use usage::is_counted;
