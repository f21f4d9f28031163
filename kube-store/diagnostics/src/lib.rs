//! Internal crate: use `kube-store` instead.
//! Formats errors and logs outages for operators. It installs no subscriber.
//!
//! # Start here
//! | item | purpose |
//! |---|---|
//! | [`error_chain`], [`plain_message`] | an error and its causes on one line, without type names and debug dumps |
//! | [`Outage`] | one warning when retries keep failing, and one line when they succeed again |

mod chain;
mod outage;

pub use chain::{error_chain, plain_message};
pub use outage::Outage;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
