//! Calls that come in crowds are sent together.
//!
//! A task that is woken runs next, so a connection would send each call as soon as it is made: a system call here and a wake-up in
//! etcd for each. In a crowd it lets those go first that can run. A call that comes alone waits for nobody.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use tokio::runtime::Handle;

/// Calls for each thread from which on others are likely to be due. Below that, to give way would only wake an idle thread.
const CROWD: usize = 4;

/// The calls of one line that wait for their one answer. Clones count together.
#[derive(Debug, Clone, Default)]
pub(super) struct Crowd(Arc<AtomicUsize>);

/// One of them, until this is dropped.
#[derive(Debug)]
pub(super) struct Place(Crowd);

impl Crowd {
    pub(super) fn join(&self) -> Place {
        self.0.fetch_add(1, Ordering::Relaxed);
        Place(self.clone())
    }

    /// Runs a connection, which in a crowd goes to the end of the queue once each time it is woken.
    pub(super) async fn follow<T>(self, connection: impl Future<Output = T>) -> T {
        let (crowd, mut has_waited) = (CROWD * Handle::current().metrics().num_workers(), false);
        let mut connection = pin!(connection);
        std::future::poll_fn(|context| {
            has_waited = !has_waited && self.0.load(Ordering::Relaxed) >= crowd;
            if has_waited {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            connection.as_mut().poll(context)
        })
        .await
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    /// How many of three calls that are all due a connection finds when it runs first, beside so many that wait.
    async fn found(crowd: &Crowd, others: usize) -> usize {
        let _others: Vec<_> = (0..others).map(|_| crowd.join()).collect();
        let (calls, made) = mpsc::channel(3);
        let connection = tokio::spawn(crowd.clone().follow(async move { made.len() }));
        for calls in std::iter::repeat_n(calls, 3) {
            tokio::spawn(async move { calls.try_send(()) });
        }
        connection.await.unwrap()
    }

    #[tokio::test]
    async fn a_connection_gives_way_in_a_crowd_and_only_then() {
        let crowd = Crowd::default();
        assert_eq!(found(&crowd, CROWD).await, 3);
        assert_eq!(found(&crowd, CROWD - 1).await, 0, "those who have left do not count");
    }
}
