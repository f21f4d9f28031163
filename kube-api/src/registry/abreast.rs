//! Writes that come in crowds take each stage together.
//!
//! The code of one write is far larger than a processor's caches, so that a thread which does one write after the other finds all of it
//! cold each time. One that shapes all writes that are due, then admits them all, and so on, needs about a tenth less time for each.
//! A cluster's writes come mixed, and each resource has code of its own, so that those of one resource begin together: a tenth again.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;

use tokio::runtime::Handle;
use tokio::sync::Notify;

/// Writes for each thread from which on others are likely to be due. Below that, to give way would only wake an idle thread.
const CROWD: usize = 4;
/// Sorts of writes share so many gates.
const GATES: usize = 32;

/// The writes that are under way.
#[derive(Debug)]
pub(crate) struct Abreast {
    writes: AtomicUsize,
    crowd: usize,
    gates: [Arc<Gate>; GATES],
    runtime: Handle,
}

/// Where writes of one sort wait for each other.
#[derive(Debug, Default)]
struct Gate {
    /// Whether a task is under way that opens it.
    is_called: AtomicBool,
    opened: Notify,
}

/// Opens a gate when it is dropped, as it is too by a runtime that ends.
struct Opener(Arc<Gate>);

/// One of them, until this is dropped.
#[derive(Debug)]
pub(crate) struct Place<'a>(&'a AtomicUsize);

impl Abreast {
    /// For the threads of this runtime.
    pub(super) fn new() -> Self {
        let runtime = Handle::current();
        let crowd = CROWD * runtime.metrics().num_workers();
        Self { writes: AtomicUsize::new(0), crowd, gates: Default::default(), runtime }
    }

    pub(crate) fn join(&self) -> Place<'_> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        Place(&self.writes)
    }

    /// In a crowd, lets those go first that can run, and goes on with the writes of the same sort that have come meanwhile.
    pub(crate) async fn gather(&self, sort: impl Hash) {
        if !self.is_crowded() {
            return;
        }
        let gate = &self.gates[BuildHasherDefault::<DefaultHasher>::new().hash_one(sort) as usize % GATES];
        let opened = gate.opened.notified();
        if !gate.is_called.swap(true, Ordering::SeqCst) {
            // Neither by this write nor on its runtime, which a client in this process may leave lying.
            let opener = Opener(Arc::clone(gate));
            self.runtime.spawn(async move {
                give_way().await;
                drop(opener);
            });
        }
        opened.await;
    }

    /// In a crowd, lets those go first that can run.
    pub(crate) async fn wait(&self) {
        if self.is_crowded() {
            give_way().await;
        }
    }

    fn is_crowded(&self) -> bool {
        self.writes.load(Ordering::Relaxed) >= self.crowd
    }
}

/// Not `yield_now`, which would also ask the kernel for more tasks that can run.
async fn give_way() {
    let mut waits = true;
    std::future::poll_fn(|context| {
        if !std::mem::take(&mut waits) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Drop for Opener {
    fn drop(&mut self) {
        self.0.is_called.store(false, Ordering::SeqCst);
        self.0.opened.notify_waiters();
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
