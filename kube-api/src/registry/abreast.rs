//! Writes that come in crowds take each stage together.
//!
//! The code of one write is far larger than a processor's caches, so that a thread which does one write after the other finds all of it
//! cold each time. One that shapes all writes that are due, then admits them all, and so on, needs about a tenth less time for each.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use tokio::runtime::Handle;

/// Writes for each thread from which on others are likely to be due. Below that, to give way would only wake an idle thread.
const CROWD: usize = 4;

/// The writes that are under way.
#[derive(Debug)]
pub(crate) struct Abreast {
    writes: AtomicUsize,
    crowd: usize,
}

/// One of them, until this is dropped.
#[derive(Debug)]
pub(crate) struct Place<'a>(&'a AtomicUsize);

impl Abreast {
    /// For the threads of this runtime.
    pub(super) fn new() -> Self {
        Self { writes: AtomicUsize::new(0), crowd: CROWD * Handle::current().metrics().num_workers() }
    }

    pub(crate) fn join(&self) -> Place<'_> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        Place(&self.writes)
    }

    /// In a crowd, lets those go first that can run. Not `yield_now`, which would also ask the kernel for more of them.
    pub(crate) async fn wait(&self) {
        let mut waits = self.writes.load(Ordering::Relaxed) >= self.crowd;
        std::future::poll_fn(|context| {
            if !std::mem::take(&mut waits) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    /// The order in which two writes of two stages go on beside so many others.
    async fn order(abreast: &Arc<Abreast>, others: usize) -> String {
        let _others: Vec<_> = (0..others).map(|_| abreast.join()).collect();
        let order = Arc::new(Mutex::new(String::new()));
        let write = |name: char| {
            let (abreast, order) = (Arc::clone(abreast), Arc::clone(&order));
            tokio::spawn(async move {
                let _place = abreast.join();
                order.lock().push(name);
                abreast.wait().await;
                order.lock().push(name);
            })
        };
        futures::future::try_join_all(['a', 'b'].map(write)).await.unwrap();
        order.lock().clone()
    }

    #[tokio::test]
    async fn writes_give_way_in_a_crowd_and_not_after_it() {
        let abreast = Arc::new(Abreast::new());
        assert_eq!(order(&abreast, CROWD).await, "abab");
        assert_eq!(order(&abreast, CROWD - 2).await, "aabb");
    }
}
