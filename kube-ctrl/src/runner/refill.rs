//! Brings back the keys that a full queue has dropped.

use super::{Key, Queue};
use std::sync::Arc;
use std::time::Duration;

/// Between two walks over all that is known.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a walk looks whether there is room again.
const WAIT: Duration = Duration::from_millis(50);

/// A lazy iterator of keys.
pub type Keys = Box<dyn Iterator<Item = Key> + Send>;

/// Finds the keys of all that a controller may have to look at.
pub(super) type Walk = Box<dyn Fn() -> Keys + Send + Sync>;

/// Whenever keys have been dropped, adds all that there may be to look at, no faster than the queue has room. Does not return.
///
/// Which keys were dropped nobody knows, as that would need the room that there was not.
pub(super) async fn refill(queue: Arc<Queue>, walks: Vec<Walk>) {
    loop {
        queue.dropped().await;
        tracing::debug!("work queue overflowed, requeueing all keys");
        for walk in &walks {
            for key in walk() {
                while !queue.has_room() {
                    tokio::time::sleep(WAIT).await;
                }
                queue.add(key);
                tokio::task::coop::consume_budget().await;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
