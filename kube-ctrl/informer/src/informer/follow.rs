//! Keeps a cache equal to what a source tells.

use super::state::revision;
use super::{Cached, Informer, Progress};
use crate::follower::{Follower, Told};
use crate::{Head, ReadError, Source, Unreadable};
use serde_json::value::RawValue;
use std::ops::Range;
use std::sync::Arc;

/// What a list has named so far, and what of it could not be read. Each object has a place of its own: a list of the objects themselves
/// would need the memory of all of them once more.
type Listed<K> = (Vec<Arc<K>>, Vec<Arc<Unreadable>>);

/// Makes an object of its text.
type Read<'a, K> = &'a (dyn Fn(&str) -> Result<K, ReadError> + Sync);

impl<K: Cached> Informer<K> {
    /// Keeps the cache equal to what a source tells. It has no end; drop it to stop.
    pub async fn follow(&self, source: Source, read: fn(&RawValue) -> Result<K, ReadError>) {
        self.run(source, &move |text| read(serde_json::from_str(text)?)).await;
    }

    /// The same for a reader that finds out itself whether a text is JSON, which saves a pass over it.
    pub async fn follow_text(&self, source: Source, read: fn(&str) -> Result<K, ReadError>) {
        self.run(source, &read).await;
    }

    async fn run(&self, source: Source, read: Read<'_, K>) {
        let (mut follower, mut list) = (Follower::new(source), None::<Listed<K>>);
        loop {
            match (follower.next().await, &mut list) {
                (Told::Begun, list) => *list = Some(Listed::default()),
                (Told::There(at), Some((items, unreadable))) => match self.listed(follower.text(&at), read) {
                    Ok(object) => items.push(object),
                    Err(error) => unreadable.push(Arc::new(follower.unreadable(&at, &*error))),
                },
                (Told::There(at), None) => self.watched(&mut follower, &at, read),
                (Told::Gone(at), _) => self.forget(&follower.gone(&at)),
                (Told::Listed(version), list) => {
                    let (items, unreadable) = list.take().unwrap_or_default();
                    self.take_list(items, &unreadable, revision(Some(&version)));
                }
                (Told::Passed(version), _) => self.progress(revision(Some(&version))),
                // What is in the cache stays: a server that starts may not know all its kinds yet.
                (Told::Absent, _) => self.miss(),
            }
        }
    }

    /// An object of a list. Every list but the first has mostly versions that are known.
    fn listed(&self, text: &str, read: Read<'_, K>) -> Result<Arc<K>, ReadError> {
        let known = self.is_synced().then(|| self.covering(&Head::of(text))).flatten();
        known.map_or_else(|| read(text).map(Arc::new), Ok)
    }

    /// Takes an object of a watch, which the answer to a write of ours may have brought already.
    fn watched(&self, follower: &mut Follower, at: &Range<usize>, read: Read<'_, K>) {
        let head = follower.passed(at);
        if self.covering(&head).is_some() {
            self.shared.state.write().forget_unreadable(|| head.key());
            return self.progress(revision(Some(&head.version)));
        }
        match read(follower.text(at)) {
            Ok(object) => self.apply(object),
            Err(error) => self.keep(Arc::new(follower.unreadable(at, &*error))),
        }
    }

    /// Takes note that the server does not have the kind.
    fn miss(&self) {
        self.shared.progress.send_if_modified(|progress| {
            let waits = *progress == Progress::Waiting;
            if waits {
                *progress = Progress::Absent;
            }
            waits
        });
    }
}
