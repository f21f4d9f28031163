//! One queue for all watchers who want the same: a change is added once however many they are, and goes when the last has read it.

use std::collections::{BTreeMap, VecDeque};

use super::watcher::Delivery;

/// A reader takes no more at once when it has so many bytes.
const HANDFUL: usize = 64 * 1024;

/// What may wait for one watcher.
#[derive(Debug, Clone, Copy)]
pub(super) struct Queue {
    pub(super) changes: usize,
    pub(super) bytes: usize,
}

/// How many deliveries came before the one that a reader gets next.
pub(super) type Place = u64;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// Each with the number of readers who have not had it.
    unread: VecDeque<(Delivery, usize)>,
    first: Place,
    bytes: usize,
    readers: usize,
    /// Those who did not keep up, by where they were: how many they are, and what they still get.
    behind: BTreeMap<Place, (usize, Vec<Delivery>)>,
    has_ended: bool,
}

impl Feed {
    /// Another reader, who begins with what comes next.
    pub(super) fn join(&mut self) -> Place {
        self.readers += 1;
        self.first + self.unread.len() as Place
    }

    /// Those who get what comes next.
    pub(super) fn readers(&self) -> usize {
        self.readers
    }

    /// What waits for the slowest.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many deliveries wait for a reader; none for one that was cut.
    pub(super) fn after(&self, place: Place) -> usize {
        self.offset(place).map_or(0, |skipped| self.unread.len() - skipped)
    }

    /// Nothing comes any more.
    pub(super) fn end(&mut self) {
        self.has_ended = true;
    }

    /// Adds a delivery; answers how many readers had no room for it, and were cut.
    pub(super) fn push(&mut self, delivery: Delivery, room: Queue) -> usize {
        let before = self.readers;
        while !self.unread.is_empty() && (self.unread.len() >= room.changes || self.bytes > room.bytes) {
            self.cut_slowest();
        }
        if self.readers > 0 {
            self.bytes += delivery.size();
            self.unread.push_back((delivery, self.readers));
        }
        before - self.readers
    }

    /// They get what has come so far, so that they go on from a version that is still known.
    fn cut_slowest(&mut self) {
        let slowest = self.unread.front().map_or(0, |(_, readers)| *readers);
        let rest = self.unread.iter().map(|(delivery, _)| delivery.clone()).collect();
        self.behind.insert(self.first, (slowest, rest));
        self.forget(0, slowest);
    }

    /// Hands a reader some of what it has not had. Answers its next place; `None`: this is the last, and it has left.
    pub(super) fn read(&mut self, place: Place, into: &mut VecDeque<Delivery>) -> Option<Place> {
        let Some(skipped) = self.offset(place) else {
            into.extend(self.behind.get(&place).into_iter().flat_map(|(_, rest)| rest).cloned());
            self.leave(place);
            return None;
        };
        let (mut next, mut bytes) = (place, 0);
        for (delivery, readers) in self.unread.range_mut(skipped..) {
            (next, bytes, *readers) = (next + 1, bytes + delivery.size(), *readers - 1);
            into.push_back(delivery.clone());
            if bytes >= HANDFUL {
                break;
            }
        }
        self.trim();
        if next == place && self.has_ended {
            self.leave(place);
            return None;
        }
        Some(next)
    }

    /// A reader wants no more.
    pub(super) fn leave(&mut self, place: Place) {
        if let Some(skipped) = self.offset(place) {
            return self.forget(skipped, 1);
        }
        match self.behind.get_mut(&place) {
            Some((readers @ 2.., _)) => *readers -= 1,
            _ => _ = self.behind.remove(&place),
        }
    }

    /// Where a place is in the queue; `None`: who is there has been cut.
    fn offset(&self, place: Place) -> Option<usize> {
        usize::try_from(place.checked_sub(self.first)?).ok()
    }

    /// So many readers go, who have had the first `skipped`.
    fn forget(&mut self, skipped: usize, gone: usize) {
        self.readers -= gone;
        self.unread.range_mut(skipped..).for_each(|(_, readers)| *readers -= gone);
        self.trim();
    }

    fn trim(&mut self) {
        while let Some((delivery, 0)) = self.unread.front() {
            (self.first, self.bytes) = (self.first + 1, self.bytes - delivery.size());
            self.unread.pop_front();
        }
        if self.unread.is_empty() {
            self.unread.shrink_to(16);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each reader beside a queue of its own, which is what it must not be able to tell this from.
    #[test]
    fn readers_get_what_a_queue_of_their_own_would_give_them() {
        let room = Queue { changes: 5, bytes: usize::MAX };
        for seed in 0..200 {
            let (mut random, mut feed) = (fastrand::Rng::with_seed(seed), Feed::default());
            let mut readers: Vec<(Place, Vec<i64>, bool)> = Vec::new();
            for revision in 0..300 {
                match (random.u8(..10), random.usize(..readers.len().max(1))) {
                    (0, _) => readers.push((feed.join(), Vec::new(), false)),
                    (1, at) if at < readers.len() && random.bool() => feed.leave(readers.swap_remove(at).0),
                    (2..=4, at) if at < readers.len() => {
                        let ((place, due, is_cut), mut got) = (readers.swap_remove(at), VecDeque::new());
                        let next = feed.read(place, &mut got);
                        let got: Vec<i64> = got.iter().map(Delivery::revision).collect();
                        assert_eq!((got, next.is_none()), (due, is_cut), "seed {seed}");
                        readers.extend(next.map(|place| (place, Vec::new(), false)));
                    }
                    _ => {
                        let mut cut = 0;
                        for (_, due, is_cut) in readers.iter_mut().filter(|(.., is_cut)| !is_cut) {
                            *is_cut = due.len() == room.changes;
                            if *is_cut { cut += 1 } else { due.push(revision) }
                        }
                        assert_eq!(feed.push(Delivery::Bookmark(revision), room), cut, "seed {seed}");
                    }
                }
            }
            readers.iter().for_each(|(place, ..)| feed.leave(*place));
            assert_eq!((feed.unread.len(), feed.behind.len(), feed.bytes, feed.readers), (0, 0, 0, 0));
        }
    }

    #[test]
    fn what_came_before_the_end_is_read() {
        let (mut feed, mut got) = (Feed::default(), VecDeque::new());
        let place = feed.join();
        feed.push(Delivery::Bookmark(1), Queue { changes: 1, bytes: 0 });
        feed.end();
        let place = feed.read(place, &mut got).unwrap();
        assert_eq!((got.len(), feed.read(place, &mut got), feed.readers()), (1, None, 0));
    }
}
