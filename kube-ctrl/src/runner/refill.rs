//! Requeues the keys that an overflowing work queue has dropped.

use super::{Key, Queue};
use std::sync::Arc;
use std::time::Duration;

/// The minimum time between two requeues of all keys after work queue overflows.
const MIN_REFILL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a full work queue is checked for room while dropped keys are requeued.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A lazy iterator of keys.
pub type Keys = Box<dyn Iterator<Item = Key> + Send>;

/// Lists all work queue keys that one of a controller's watches or other sources can produce.
pub(super) type ListKeysFn = Box<dyn Fn() -> Keys + Send + Sync>;

/// Requeues every key after each overflow, waiting for room in the queue as needed. Never returns.
///
/// The dropped keys are not recorded, since that would take the memory that the queue's bound saves.
pub(super) async fn refill(queue: Arc<Queue>, key_sources: Vec<ListKeysFn>) {
    loop {
        queue.wait_for_overflow().await;
        tracing::debug!("work queue overflowed, requeueing all keys");
        for key_source in &key_sources {
            for key in key_source() {
                while !queue.has_room() {
                    tokio::time::sleep(ROOM_POLL_INTERVAL).await;
                }
                queue.add(key);
                tokio::task::coop::consume_budget().await;
            }
        }
        tokio::time::sleep(MIN_REFILL_INTERVAL).await;
    }
}
