//! Who watches a cache. A change is looked at once for all who have the same filter, and not at all for those who ask for another value
//! of a field: each node watches its own pods, and each of them its own secrets.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_kinds::kinds::Kind;

use super::change::{Change, Told};
use super::feed::Queue;
use super::filter::Filter;
use super::watcher::{Delivery, Source};

/// All who want the same.
#[derive(Debug)]
struct Group {
    filter: Filter,
    bookmarks: bool,
    source: Arc<Source>,
    room: Queue,
}

impl Group {
    /// Says whether anybody is left.
    fn tell(&self, delivery: Delivery, reach: &mut Reach) -> bool {
        let mut feed = self.source.feed.lock();
        reach.cut += feed.push(delivery, self.room);
        let readers = feed.readers();
        drop(feed);
        self.source.news.notify_waiters();
        reach.told += readers;
        readers > 0
    }

    fn readers(&self) -> usize {
        self.source.feed.lock().readers()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.source.feed.lock().end();
        self.source.news.notify_waiters();
    }
}

/// How many watchers got something, and how many had no room for it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reach {
    pub(super) told: usize,
    pub(super) cut: usize,
}

/// Groups by the value that they want a field to have.
#[derive(Debug)]
struct Index {
    kind: Arc<Kind>,
    field: String,
    groups: HashMap<String, Vec<Group>>,
}

/// See the module. Its end is that of all watches.
#[derive(Debug, Default)]
pub(super) struct Audience {
    indexes: Vec<Index>,
    others: Vec<Group>,
    /// Groups that were made since those without anybody in them were last removed, and how many were left then.
    made: usize,
    kept: usize,
}

impl Audience {
    /// Where a new watcher reads.
    pub(super) fn source(&mut self, filter: Filter, bookmarks: bool, room: Queue) -> Arc<Source> {
        if self.made > self.kept + 64 {
            self.retain(|group| group.readers() > 0);
        }
        let groups = self.place(&filter);
        if let Some(same) =
            groups.iter().find(|group| group.bookmarks == bookmarks && group.filter.is(&filter))
        {
            return Arc::clone(&same.source);
        }
        let source = Arc::<Source>::default();
        groups.push(Group { filter, bookmarks, source: Arc::clone(&source), room });
        self.made += 1;
        source
    }

    fn place(&mut self, filter: &Filter) -> &mut Vec<Group> {
        let Some(exact) = filter.fields.requirements.iter().find(|wanted| wanted.equal) else {
            return &mut self.others;
        };
        let at = self.indexes.iter().position(|index| index.field == exact.field).unwrap_or_else(|| {
            let (kind, field) = (Arc::clone(&filter.kind), exact.field.clone());
            self.indexes.push(Index { kind, field, groups: HashMap::new() });
            self.indexes.len() - 1
        });
        self.indexes[at].groups.entry(exact.value.clone()).or_default()
    }

    /// Hands a change to all who want it.
    pub(super) fn tell(&mut self, change: &Change) -> Reach {
        let (mut reach, mut views) = (Reach::default(), [const { None::<Arc<Told>> }; 3]);
        let mut offer = |group: &Group| {
            let Some(view) = group.filter.view(change) else { return true };
            let told = views[view as usize].get_or_insert_with(|| change.told(view));
            group.tell(Delivery::Change(Arc::clone(told)), &mut reach)
        };
        self.others.retain(&mut offer);
        for Index { kind, field, groups } in &mut self.indexes {
            let now = change.entry.field(kind, field);
            let before =
                change.previous.as_ref().map(|entry| entry.field(kind, field)).filter(|it| *it != now);
            for value in before.into_iter().chain([now]) {
                groups.get_mut(value).into_iter().for_each(|groups| groups.retain(&mut offer));
            }
        }
        reach
    }

    /// Tells those who asked for it how far they are.
    pub(super) fn bookmark(&mut self, revision: kube_store::Revision) -> Reach {
        let mut reach = Reach::default();
        self.retain(|group| match group.bookmarks {
            true => group.tell(Delivery::Bookmark(revision), &mut reach),
            false => group.readers() > 0,
        });
        reach
    }

    fn retain(&mut self, mut stays: impl FnMut(&Group) -> bool) {
        self.others.retain(&mut stays);
        for index in &mut self.indexes {
            index.groups.retain(|_, groups| {
                groups.retain(&mut stays);
                !groups.is_empty()
            });
        }
        (self.made, self.kept) = (0, self.groups().count());
    }

    fn groups(&self) -> impl Iterator<Item = &Group> {
        self.others.iter().chain(self.indexes.iter().flat_map(|index| index.groups.values().flatten()))
    }

    pub(super) fn watchers(&self) -> usize {
        self.groups().map(Group::readers).sum()
    }

    /// Bytes that wait for them.
    pub(super) fn queued(&self) -> usize {
        self.groups().map(|group| group.source.feed.lock().bytes()).sum()
    }
}
