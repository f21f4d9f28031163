//! Tests that the contract suites catch the flaws of real backends, and state the rule that each breaks.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod network;
mod runtime;
mod storage;

use std::fmt::Debug;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;

/// Asserts that a run of a suite fails, and that its report has the rule.
async fn assert_caught(flaw: impl Debug, rule: &str, run: impl Future<Output = ()>) {
    let Err(panic) = AssertUnwindSafe(run).catch_unwind().await else { panic!("the suite passes {flaw:?}") };
    let report = panic.downcast_ref::<String>().unwrap();
    assert!(report.contains(rule), "the report of {flaw:?} lacks {rule:?}:\n{report}");
}
