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
#![expect(clippy::unwrap_used, reason = "a suite reports by panicking")]

pub mod decoders;
mod history;
mod leases;
mod ranges;
#[cfg(feature = "raft")]
pub mod simulation;
mod txns;
mod watches;

use std::sync::Arc;

use futures::StreamExt;
pub use kube_shared_base::contract::Suite;
use kube_shared_base::contract::suite;

use crate::{KeyValue, Store, WatchResponse, WatchStream};

/// The generated etcd API messages and clients, for this crate's own tests.
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod wire {
    pub use crate::etcd::r#gen::{etcdserverpb, v3electionpb, v3lockpb};
}

/// The key-value pairs of each bucket of an etcd snapshot, in order.
///
/// Requires the `server` feature.
#[cfg(feature = "server")]
pub type SnapshotEntries = std::collections::BTreeMap<Vec<u8>, Vec<(Vec<u8>, Vec<u8>)>>;

/// Reads all entries of an etcd snapshot file, so that two snapshots can be compared.
///
/// Requires the `server` feature.
///
/// # Errors
/// I/O errors, or [`Error::Corrupt`](crate::Error) if the file is not a snapshot.
#[cfg(feature = "server")]
pub fn snapshot_entries(snapshot: &std::path::Path) -> crate::Result<SnapshotEntries> {
    crate::etcd::server::snapshot_entries(snapshot)
}

/// Runs every conformance check, each on a new empty store from `make`. Panics at the first failure.
pub async fn conformance<S: Store>(make: impl AsyncFn() -> S) {
    checks().run_each(async || Arc::new(make().await) as Arc<dyn Store>).await;
}

/// Returns the checks of [`conformance`], so that a subset can be run. Each needs an empty store: use
/// [`Suite::run_each`].
pub fn checks() -> Suite<Arc<dyn Store>> {
    suite![
        ranges::counters_follow_a_key,
        ranges::selects_what_is_asked,
        ranges::pages_are_one_snapshot,
        txns::all_or_nothing_in_one_revision,
        txns::conditions_choose_the_list,
        txns::conditions_on_ranges,
        txns::a_key_is_changed_once,
        txns::keeps_value_or_lease,
        txns::compare_and_swap_loses_no_update,
        history::old_revisions_stay_until_compacted,
        history::compaction_names_its_revision,
        history::raised_revision_keeps_keys_and_compacts,
        watches::reports_in_order,
        watches::starts_where_told,
        watches::one_revision_is_one_response,
        watches::filters,
        watches::progress_follows_everything_before,
        watches::loses_nothing_under_load,
        leases::keys_go_with_their_lease,
        leases::rebinding_moves_a_key,
        leases::are_kept_alive_and_listed,
        leases::expire,
    ]
}

/// Returns the next watch response that has events, skipping progress notifications.
async fn next_events(stream: &mut WatchStream) -> WatchResponse {
    loop {
        let response = stream.next().await.expect("the watch goes on").unwrap();
        if !response.events.is_empty() {
            return response;
        }
    }
}

/// Returns the keys as strings.
fn keys(kvs: &[KeyValue]) -> Vec<String> {
    kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect()
}
