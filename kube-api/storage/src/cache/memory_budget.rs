//! Limits the memory that the histories and watcher queues of all watch caches take together.
//!
//! The cache that takes the most gives way. Making the cache that is being written give way would be simpler, but
//! a kind that has filled the budget and gone quiet would then cost all others their history and their watchers.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use kube_api_http::config::Config;
use parking_lot::Mutex;

use super::decoded_sizes::DecodedSizes;
use super::handle::WatchCacheInner;
use super::watcher::WatchChannel;

/// The budget is a sixteenth of the machine's memory.
const MACHINE_DIVISOR: usize = 16;
/// One namespace's decoded objects may take a quarter.
const NAMESPACE_DIVISOR: usize = 4;

/// The memory for past revisions of objects that the watch caches of one server share. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WatchMemoryBudget(Arc<SharedBudget>);

#[derive(Debug)]
struct SharedBudget {
    limit: usize,
    used: AtomicUsize,
    accounts: Mutex<Vec<Weak<CacheMemoryAccount>>>,
    decoded_sizes: DecodedSizes,
}

/// One cache's part of the budget. It outlives the cache while a watcher has unread changes.
#[derive(Debug, Default)]
pub(super) struct CacheMemoryAccount {
    pub(super) budget: WatchMemoryBudget,
    cache: Weak<WatchCacheInner>,
    history: AtomicUsize,
    queued: AtomicUsize,
    /// The dispatcher forgets a channel whose watches have ended, although it may still hold changes.
    channels: Mutex<Vec<Weak<WatchChannel>>>,
}

/// Counts a change once, for as long as any queue holds it.
#[derive(Debug)]
pub(super) struct QueueCharge {
    account: Arc<CacheMemoryAccount>,
    bytes: usize,
}

impl WatchMemoryBudget {
    /// Creates a budget of a sixteenth of [`Config::memory_bytes`].
    pub fn new(config: &Config) -> Self {
        let limit = config.memory_bytes / MACHINE_DIVISOR;
        let decoded_sizes = DecodedSizes::new(config.memory_bytes / NAMESPACE_DIVISOR);
        Self(Arc::new(SharedBudget {
            limit,
            used: AtomicUsize::new(0),
            accounts: Mutex::default(),
            decoded_sizes,
        }))
    }

    /// Returns the sizes of the namespaces, which all caches keep up to date together.
    pub fn decoded_sizes(&self) -> &DecodedSizes {
        &self.0.decoded_sizes
    }

    pub(super) fn open_account(&self, cache: Weak<WatchCacheInner>) -> Arc<CacheMemoryAccount> {
        let account = Arc::new(CacheMemoryAccount {
            budget: self.clone(),
            cache,
            history: AtomicUsize::new(0),
            queued: AtomicUsize::new(0),
            channels: Mutex::default(),
        });
        push_weak(&mut self.0.accounts.lock(), &account);
        account
    }

    /// Frees memory until the budget holds. The caller must not hold the lock of any cache.
    pub(super) fn enforce(&self) {
        while self.is_exceeded() {
            let accounts: Vec<_> = self.0.accounts.lock().iter().filter_map(Weak::upgrade).collect();
            // Histories give way first, since even a prompt watcher has not yet read the batch that was just queued.
            let queued: usize = accounts.iter().map(|account| account.queued.load(Relaxed)).sum();
            let history: usize = accounts.iter().map(|account| account.history.load(Relaxed)).sum();
            let are_watchers_slow = queued > history;
            let largest = if are_watchers_slow {
                accounts.iter().max_by_key(|account| account.queued.load(Relaxed))
            } else {
                accounts.iter().max_by_key(|account| account.history.load(Relaxed))
            };
            let Some(largest) = largest else { return };

            let before = largest.bytes();
            if are_watchers_slow {
                largest.expire_slowest_watchers();
            } else {
                largest.halve_history();
            }

            // The cache is growing on another thread, which enforces the budget next.
            if largest.bytes() >= before {
                return;
            }
        }
    }

    fn is_exceeded(&self) -> bool {
        self.0.used.load(Relaxed) > self.0.limit
    }
}

impl Default for WatchMemoryBudget {
    fn default() -> Self {
        Self::new(&Config::default())
    }
}

impl CacheMemoryAccount {
    /// Records the size of the history. The caller holds the cache's lock, which orders the calls.
    pub(super) fn set_history(&self, bytes: usize) {
        let before = self.history.swap(bytes, Relaxed);
        // The addition wraps around, so this also subtracts.
        self.budget.0.used.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }

    pub(super) fn add_channel(&self, channel: &Arc<WatchChannel>) {
        push_weak(&mut self.channels.lock(), channel);
    }

    pub(super) fn charge_queued(self: &Arc<Self>, bytes: usize) -> Arc<QueueCharge> {
        self.queued.fetch_add(bytes, Relaxed);
        self.budget.0.used.fetch_add(bytes, Relaxed);
        Arc::new(QueueCharge { account: Arc::clone(self), bytes })
    }

    fn bytes(&self) -> usize {
        self.history.load(Relaxed) + self.queued.load(Relaxed)
    }

    fn halve_history(&self) {
        let Some(cache) = self.cache.upgrade() else { return self.set_history(0) };
        let mut state = cache.state.lock();
        state.halve_history();
        self.set_history(state.history.bytes);
    }

    /// Expires watchers, starting with the one that is furthest behind, until a quarter of the queued bytes is free.
    fn expire_slowest_watchers(&self) {
        let target = self.queued.load(Relaxed) / 4 * 3;
        let channels: Vec<_> = self.channels.lock().iter().filter_map(Weak::upgrade).collect();
        let mut slowest = BinaryHeap::new();
        for (at, channel) in channels.iter().enumerate() {
            if let Some(revision) = channel.queue.lock().oldest_revision() {
                slowest.push(Reverse((revision, at)));
            }
        }

        while self.queued.load(Relaxed) > target
            && let Some(Reverse((revision, at))) = slowest.pop()
        {
            let channel = &channels[at];
            channel.queue.lock().expire_through(revision);
            channel.notify.notify_waiters();
            // The channel's other watchers may be the next slowest.
            if let Some(revision) = channel.queue.lock().oldest_revision() {
                slowest.push(Reverse((revision, at)));
            }
        }
    }
}

impl Drop for CacheMemoryAccount {
    fn drop(&mut self) {
        self.set_history(0);
    }
}

impl Drop for QueueCharge {
    fn drop(&mut self) {
        self.account.queued.fetch_sub(self.bytes, Relaxed);
        self.account.budget.0.used.fetch_sub(self.bytes, Relaxed);
    }
}

/// Appends a reference, and removes the dead ones whenever the list would have to grow.
fn push_weak<T>(list: &mut Vec<Weak<T>>, item: &Arc<T>) {
    if list.len() == list.capacity() {
        list.retain(|item| item.strong_count() > 0);
        list.reserve(list.len());
    }
    list.push(Arc::downgrade(item));
}
