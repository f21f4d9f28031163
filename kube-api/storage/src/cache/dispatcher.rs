//! Dispatches changes to the watchers of a cache. A filter is evaluated once for all watchers that share it,
//! and not at all if it selects a different value of a field. This matters because each kubelet watches its
//! own pods and their Secrets.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_kinds::kinds::Kind;

use super::bookmarks::BookmarkRound;
use super::broadcast_queue::{QueuedMessage, WatchQueueLimits};
use super::change::{ObjectChange, WatchEventType};
use super::filter::ObjectFilter;
use super::memory_budget::CacheMemoryAccount;
use super::watcher::{WatchChannel, WatchMessage};

/// The number of new watcher groups that never triggers a cleanup, however few the last one kept.
const CLEANUP_SLACK: usize = 64;

/// Watchers with the same filter and bookmark setting, which share one queue.
#[derive(Debug)]
struct WatcherGroup {
    filter: ObjectFilter,
    bookmarks: bool,
    channel: Arc<WatchChannel>,
    limits: WatchQueueLimits,
}

impl WatcherGroup {
    /// Queues a message for the watchers that share this filter, and returns whether any of them remain.
    fn send(&self, message: QueuedMessage, stats: &mut DispatchStats) -> bool {
        let mut feed = self.channel.queue.lock();
        stats.terminated += feed.push(message, self.limits);
        let readers = feed.readers();
        drop(feed);
        self.channel.notify.notify_waiters();
        stats.notified += readers;
        readers > 0
    }

    fn readers(&self) -> usize {
        self.channel.queue.lock().readers()
    }
}

impl Drop for WatcherGroup {
    fn drop(&mut self) {
        self.channel.queue.lock().close();
        self.channel.notify.notify_waiters();
    }
}

/// How many watchers were notified, and how many were terminated because their queue was full.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct DispatchStats {
    pub(super) notified: usize,
    pub(super) terminated: usize,
}

/// Sends one change to watcher groups. Depending on its filter, a group sees the change as an addition, a
/// modification or a deletion. Each of these messages is built and charged to the memory budget at most once.
struct ChangeSender<'a> {
    change: &'a ObjectChange,
    memory: &'a Arc<CacheMemoryAccount>,
    added: Option<QueuedMessage>,
    modified: Option<QueuedMessage>,
    deleted: Option<QueuedMessage>,
    stats: DispatchStats,
}

impl<'a> ChangeSender<'a> {
    fn new(change: &'a ObjectChange, memory: &'a Arc<CacheMemoryAccount>) -> Self {
        Self { change, memory, added: None, modified: None, deleted: None, stats: DispatchStats::default() }
    }

    /// Sends the change to the groups that it concerns, and removes those of them that have no watchers left.
    fn send_to(&mut self, groups: &mut Vec<WatcherGroup>) {
        groups.retain(|group| {
            let Some(event_type) = group.filter.event_type(self.change) else { return true };
            let message = self.message(event_type);
            group.send(message, &mut self.stats)
        });
    }

    fn message(&mut self, event_type: WatchEventType) -> QueuedMessage {
        let cached = match event_type {
            WatchEventType::Added => &mut self.added,
            WatchEventType::Modified => &mut self.modified,
            WatchEventType::Deleted => &mut self.deleted,
        };
        let queued = cached.get_or_insert_with(|| {
            let message = WatchMessage::Change(self.change.to_watch_event(event_type));
            QueuedMessage { _charge: Some(self.memory.charge_queued(message.size())), message }
        });
        queued.clone()
    }
}

/// Watcher groups, indexed by the value that their field selector requires for one field.
#[derive(Debug)]
struct WatcherGroupIndex {
    kind: Arc<Kind>,
    field: String,
    groups: HashMap<String, Vec<WatcherGroup>>,
}

/// Dispatches changes and bookmarks to all watchers of a cache. Dropping it ends their watches.
#[derive(Debug, Default)]
pub(super) struct WatchDispatcher {
    indexes: Vec<WatcherGroupIndex>,
    unindexed: Vec<WatcherGroup>,
    pub(super) bookmarks: BookmarkRound,
    /// The number of watcher groups created since empty groups were last removed, and the number of groups
    /// that this cleanup kept.
    created_since_cleanup: usize,
    kept_at_cleanup: usize,
    pub(super) memory: Arc<CacheMemoryAccount>,
}

impl WatchDispatcher {
    pub(super) fn new(memory: Arc<CacheMemoryAccount>) -> Self {
        Self {
            indexes: Vec::new(),
            unindexed: Vec::new(),
            bookmarks: BookmarkRound::default(),
            created_since_cleanup: 0,
            kept_at_cleanup: 0,
            memory,
        }
    }

    /// Returns the channel for a new watcher, reusing a group with the same filter if there is one.
    pub(super) fn channel_for(
        &mut self,
        filter: ObjectFilter,
        bookmarks: bool,
        limits: WatchQueueLimits,
    ) -> Arc<WatchChannel> {
        // Cleaning up only after the number of groups has doubled keeps its cost constant per group.
        if self.created_since_cleanup > self.kept_at_cleanup + CLEANUP_SLACK {
            self.retain(|group| group.readers() > 0);
        }
        let groups = self.bucket_for(&filter);
        if let Some(same) =
            groups.iter().find(|group| group.bookmarks == bookmarks && group.filter.is_equivalent(&filter))
        {
            return Arc::clone(&same.channel);
        }
        let channel = Arc::<WatchChannel>::default();
        groups.push(WatcherGroup { filter, bookmarks, channel: Arc::clone(&channel), limits });
        self.created_since_cleanup += 1;
        self.memory.add_channel(&channel);
        channel
    }

    fn bucket_for(&mut self, filter: &ObjectFilter) -> &mut Vec<WatcherGroup> {
        let Some(exact) = filter.fields.requirements.iter().find(|requirement| requirement.equal) else {
            return &mut self.unindexed;
        };
        let at = self.indexes.iter().position(|index| index.field == exact.field).unwrap_or_else(|| {
            let kind = Arc::clone(&filter.kind);
            let field = exact.field.clone();
            self.indexes.push(WatcherGroupIndex { kind, field, groups: HashMap::new() });
            self.indexes.len() - 1
        });
        self.indexes[at].groups.entry(exact.value.clone()).or_default()
    }

    /// Sends a change to all watchers whose filter it matches.
    pub(super) fn dispatch(&mut self, change: &ObjectChange) -> DispatchStats {
        let mut sender = ChangeSender::new(change, &self.memory);

        sender.send_to(&mut self.unindexed);
        for WatcherGroupIndex { kind, field, groups } in &mut self.indexes {
            let now = change.entry.field(kind, field);
            // The watchers of the field's earlier value see the object leave.
            if let Some(before) = change.previous.as_ref().map(|entry| entry.field(kind, field))
                && before != now
                && let Some(groups) = groups.get_mut(before)
            {
                sender.send_to(groups);
            }
            if let Some(groups) = groups.get_mut(now) {
                sender.send_to(groups);
            }
        }
        sender.stats
    }

    /// Starts a round of bookmarks for the watchers that requested them, unless the last one is incomplete.
    pub(super) fn start_bookmarks(&mut self) {
        self.retain(|group| group.readers() > 0);
        if self.bookmarks.is_complete() {
            let groups = self.groups().filter(|group| group.bookmarks);
            self.bookmarks =
                BookmarkRound::new(groups.map(|group| (Arc::clone(&group.channel), group.limits)).collect());
        }
    }

    fn retain(&mut self, mut keep: impl FnMut(&WatcherGroup) -> bool) {
        self.unindexed.retain(&mut keep);
        for index in &mut self.indexes {
            index.groups.retain(|_, groups| {
                groups.retain(&mut keep);
                !groups.is_empty()
            });
        }
        self.created_since_cleanup = 0;
        self.kept_at_cleanup = self.groups().count();
    }

    fn groups(&self) -> impl Iterator<Item = &WatcherGroup> {
        self.unindexed.iter().chain(self.indexes.iter().flat_map(|index| index.groups.values().flatten()))
    }

    pub(super) fn watchers(&self) -> usize {
        self.groups().map(WatcherGroup::readers).sum()
    }

    /// Returns the number of bytes queued for all watchers.
    pub(super) fn queued_bytes(&self) -> usize {
        self.groups().map(|group| group.channel.queue.lock().bytes()).sum()
    }
}
