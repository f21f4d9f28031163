//! Helpers for the tests of plans.

use kube_cluster_programs::failure::Refusal;

/// Returns a refusal's text, after asserting that it needs force exactly if the `forced` plan succeeds.
#[track_caller]
pub(super) fn checked_text<T>(refusal: Refusal, forced: Result<T, Refusal>) -> String {
    assert_eq!(matches!(refusal, Refusal::NeedsForce(_)), forced.is_ok(), "{refusal:?}");
    refusal.to_string()
}
