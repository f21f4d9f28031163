//! Shows that the conformance suite catches the flaws of real backends, and states the rule that each breaks.

mod flawed_store;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use kube_store::Store;
use kube_store::testing::{self, Suite, checks, database_checks};

use self::flawed_store::{Flaw, FlawedDatabase};

async fn assert_fails(flaw: Flaw, run: impl Future<Output = ()>, expected: &str) {
    let Err(panic) = AssertUnwindSafe(run).catch_unwind().await else { panic!("{flaw:?} passed") };
    let report = panic.downcast::<String>().unwrap();
    assert!(report.contains(expected) && report.contains("\n  rule: "), "{flaw:?}: {report}");
}

async fn run_on_store(checks: Suite<Arc<dyn Store>>, flaw: Flaw) {
    checks.run_each(async || Arc::new(FlawedDatabase::new(flaw).handle()) as Arc<dyn Store>).await;
}

#[tokio::test(start_paused = true)]
async fn conformance_passes_without_flaw() {
    testing::conformance(async || FlawedDatabase::new(Flaw::None).handle()).await;
    database_checks().run_each(async || FlawedDatabase::new(Flaw::None)).await;
}

#[tokio::test(start_paused = true)]
async fn conformance_catches_flawed_stores() {
    for (flaw, check, expected) in [
        (Flaw::TruncatesValues, "values::large_values_are_kept", "65535 bytes for 1048576"),
        (Flaw::ValuesAreText, "values::binary_values_are_kept", "differ from byte 128 on"),
        (Flaw::TruncatesKeys, "values::keys_are_byte_strings", "all keys are distinct"),
        (Flaw::SortsByCollation, "values::keys_are_byte_strings", "in the order of their bytes"),
        (Flaw::PrefixIsPattern, "values::prefixes_have_no_wildcards", r#"under the prefix "a%""#),
        (Flaw::LimitsRows, "values::numerous_keys_are_all_returned", "a range with limit 0 returns of 2550"),
        (Flaw::CountsPage, "ranges::pages_are_one_snapshot", "the count of the whole range"),
        (Flaw::CommitsEachOperation, "txns::all_or_nothing_in_one_revision", "together take one revision"),
        (Flaw::ComparesBeforeLocking, "txns::compare_and_swap_loses_no_update", "has added 1"),
        (Flaw::OmitsPrevKv, "watches::reports_in_order", "a put event has the previous value"),
        (Flaw::WatchesPastCompaction, "watches::starts_where_told", "is `Compacted`"),
        (Flaw::DropsEventsOfSlowReader, "watches::slow_reader_gets_no_gap", "skips no revision"),
        (Flaw::CompactsCurrentKeys, "history::compaction_keeps_current_state", "before the compaction stay"),
        (Flaw::RoundsLeaseIds, "leases::are_kept_alive_and_listed", "with their exact IDs"),
    ] {
        assert_fails(flaw, run_on_store(checks().only(&[check]), flaw), expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn conformance_catches_store_that_never_reports_progress() {
    let flaw = Flaw::IgnoresProgress;
    let run = testing::conformance(async || FlawedDatabase::new(flaw).handle());
    assert_fails(flaw, run, "a watch answers `WatchProgress::request`").await;
}

#[tokio::test(start_paused = true)]
async fn conformance_catches_lease_that_expires_without_events() {
    let flaw = Flaw::ExpiresWithoutEvents;
    assert_fails(flaw, run_on_store(checks().only(&["leases::expire"]), flaw), "watches report that").await;
}

#[tokio::test(start_paused = true)]
async fn conformance_catches_flawed_databases() {
    for (flaw, check, expected) in [
        (Flaw::RevisionFromKeys, "reopening::keeps_revision", "a compacted delete is kept"),
        (Flaw::CompactionPerHandle, "reopening::keeps_history", "stays compacted"),
        (Flaw::CompactionPerHandle, "handles::share_compaction", "another handle refuses"),
        (Flaw::LeasesPerHandle, "reopening::keeps_leases", "a granted lease exists"),
        (Flaw::LeasesPerHandle, "handles::share_leases", "any handle can revoke"),
        (Flaw::RevisionPerHandle, "handles::share_revisions", "after any handle's last"),
        (Flaw::WatchPerHandle, "handles::share_watches", "skips no handle's write"),
        (Flaw::LockPerHandle, "handles::lose_no_update", "has added 1"),
    ] {
        let checks = database_checks().only(&[check]);
        assert_fails(flaw, checks.run_each(async || FlawedDatabase::new(flaw)), expected).await;
    }
}
