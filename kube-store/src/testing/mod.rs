//! The conformance suite for implementations of [`Store`].
//!
//! Requires the `testing` feature.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! use kube_store::{MemoryStore, testing};
//!
//! testing::conformance(async || MemoryStore::new()).await;
//! # }
//! ```
//!
//! A store that keeps its data outside the process also needs [`database_checks`], which reopen it and open it twice.
//!
//! A failure names its check and states the rule. Each check has two minutes, which [`Suite::with_timeout`] changes.
#![expect(clippy::unwrap_used, reason = "a suite reports by panicking")]

mod database;
mod handles;
mod history;
mod leases;
mod ranges;
mod reopening;
mod txns;
mod values;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
pub use kube_shared_base::contract::Suite;
use kube_shared_base::contract::suite;

pub use self::database::Database;
use crate::{KeyValue, Store, WatchResponse, WatchStream};

const TIMEOUT: Duration = Duration::from_mins(2);

/// Runs all [`checks`], each on a new empty store from `make`.
///
/// # Panics
/// Panics with the name, the message and the rule of each check that fails.
pub async fn conformance<S: Store>(make: impl AsyncFn() -> S) {
    checks().run_each(async || Arc::new(make().await) as Arc<dyn Store>).await;
}

/// Returns the checks of [`conformance`], so that a subset can be run. Each needs an empty store: use
/// [`Suite::run_each`].
pub fn checks() -> Suite<Arc<dyn Store>> {
    let checks = suite![
        ranges::counters_follow_a_key => "each change takes the next revision, and a key records its own",
        ranges::selects_what_is_asked => "a range returns the keys, the order and the content that it asks for",
        ranges::pages_are_one_snapshot => "pages at one revision do not see later writes",
        values::large_values_are_kept => "a value of 1 MiB is stored, compared and reported whole",
        values::binary_values_are_kept => "a value is arbitrary bytes, not text, and may be empty",
        values::keys_are_byte_strings => "keys are arbitrary bytes, and are compared and ordered byte by byte",
        values::prefixes_have_no_wildcards => "a prefix matches literally: no byte is a wildcard, and case matters",
        values::numerous_keys_are_all_returned => "ranges, watches and deletes have no limit but the request's",
        txns::all_or_nothing_in_one_revision => "a transaction is applied in one revision, or not at all",
        txns::conditions_choose_the_list => "a transaction succeeds exactly if its comparisons hold",
        txns::conditions_on_ranges => "a comparison holds for a range if it holds for each key in it",
        txns::a_key_is_changed_once => "a branch changes a key at most once: call `TxnRequest::validate`",
        txns::empty_keys_are_invalid => "the empty key is invalid: call the request's `validate`",
        txns::keeps_value_or_lease => "a put with `ignore_value` or `ignore_lease` keeps that of an existing key",
        txns::compare_and_swap_loses_no_update => "no write comes between a transaction's comparisons and operations",
        history::old_revisions_stay_until_compacted => "each revision from the compacted one on can be read",
        history::compaction_names_its_revision => "a revision before the compacted one is refused as `Compacted`",
        history::compaction_keeps_current_state => "compaction changes neither the current keys nor the revision",
        history::raised_revision_keeps_keys_and_compacts => "raising the revision keeps the keys and ends the history",
        watches::reports_in_order => "a watch reports each change in its range, in the order of revisions",
        watches::starts_where_told => "a watch reports each change from its start revision on, or is refused",
        watches::one_revision_is_one_response => "a watch reports all events of a revision in one response",
        watches::filters => "a watch reports exactly the kinds of events that its filter admits",
        watches::progress_follows_everything_before => "a watch answers `WatchProgress::request` with an empty response",
        watches::slow_reader_gets_no_gap => "a watch that falls behind reports every change, or ends with an error",
        watches::loses_nothing_under_load => "a watch reports concurrent writes once each, in the order of revisions",
        leases::keys_go_with_their_lease => "revoking a lease deletes its keys, and watches report that",
        leases::rebinding_moves_a_key => "a key belongs to the lease of its last put",
        leases::are_kept_alive_and_listed => "a lease can be renewed and listed under its 64-bit ID",
        leases::expire => "an expired lease's keys are deleted without any request, and watches report that",
    ];
    checks.with_timeout(TIMEOUT)
}

/// Returns the checks of a store whose data outlives a handle. Each needs an empty [`Database`]: use
/// [`Suite::run_each`].
///
/// The group `reopening` has one handle at a time. The group `handles` has two at once, as two API servers have. A store
/// that locks its data skips it:
/// ```
/// use kube_store::testing::{Database, database_checks};
/// use kube_store::{Config, EmbeddedStore, Result};
///
/// struct Directory(tempfile::TempDir);
///
/// impl Database for Directory {
///     type Store = EmbeddedStore;
///
///     async fn open(&self) -> Result<EmbeddedStore> {
///         EmbeddedStore::open(self.0.path(), Config::default()).await
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// database_checks().skip(&["handles"]).run_each(async || Directory(tempfile::tempdir().unwrap())).await;
/// # }
/// ```
pub fn database_checks<D: Database>() -> Suite<D> {
    let checks = suite![
        reopening::keeps_keys => "a reopened store has the same keys, values and counters",
        reopening::keeps_revision => "a reopened store goes on from its last revision, even if no key has that one",
        reopening::keeps_history => "a reopened store reports each earlier change, or refuses it as `Compacted`",
        reopening::keeps_leases => "a reopened store has the same leases, and they still expire",
        handles::share_revisions => "all handles take their revisions from one counter, and see each other's writes",
        handles::share_watches => "a watch reports the writes of every handle",
        handles::share_compaction => "a compaction through one handle holds for all",
        handles::share_leases => "a lease that one handle grants exists for all",
        handles::lose_no_update => "no handle's write comes between a transaction's comparisons and operations",
    ];
    checks.with_timeout(TIMEOUT)
}

/// Returns the next watch response, which may be a progress notification.
async fn next_response(stream: &mut WatchStream) -> WatchResponse {
    let response = stream.next().await.expect("a watch does not end without an error");
    response.expect("a watch that is read does not fail")
}

/// Returns the next watch response that has events.
async fn next_events(stream: &mut WatchStream) -> WatchResponse {
    loop {
        let response = next_response(stream).await;
        if !response.events.is_empty() {
            return response;
        }
    }
}

/// Returns the keys as strings, with escapes for bytes that are not printable.
fn keys(kvs: &[KeyValue]) -> Vec<String> {
    kvs.iter().map(|kv| kv.key.escape_ascii().to_string()).collect()
}
