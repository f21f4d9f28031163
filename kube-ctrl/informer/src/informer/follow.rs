//! Keeps a cache equal to what a source tells.

use super::listing::{Listing, Read};
use super::state::revision;
use super::{Cached, Informer, Progress};
use crate::follower::{Follower, Told};
use crate::{ReadError, Source};
use serde_json::value::RawValue;
use std::ops::Range;
use std::sync::Arc;

impl<K: Cached> Informer<K> {
    /// Lists and watches `source` to keep the cache in sync. Never returns; drop the future to stop.
    pub async fn follow(&self, source: Source, read: fn(&RawValue) -> Result<K, ReadError>) {
        self.run(source, Arc::new(move |text| read(serde_json::from_str(text)?))).await;
    }

    /// Keeps the cache in sync like [`Self::follow`], with a decoder that validates the JSON itself, which saves a
    /// pass.
    pub async fn follow_text(&self, source: Source, read: fn(&str) -> Result<K, ReadError>) {
        self.run(source, Arc::new(read)).await;
    }

    async fn run(&self, source: Source, read: Read<K>) {
        let decoders = source.decoders();
        let (mut follower, mut list) = (Follower::new(source), None::<Listing<K>>);
        loop {
            match (follower.next().await, &mut list) {
                (Told::Begun, list) => *list = Some(Listing::new(decoders.clone())),
                (Told::There(at), Some(list)) => list.add(self, &read, &mut follower, at).await,
                (Told::There(at), None) => self.watched(&mut follower, &at, &read),
                (Told::Gone(at), _) => self.forget(&follower.gone(&at)),
                (Told::Listed(version), list) => {
                    let Some(mut list) = list.take() else { continue };
                    list.leave(0, &mut follower).await;
                    self.take_list(list.items, &list.unreadable, revision(Some(&version)));
                }
                (Told::Passed(version), _) => self.progress(revision(Some(&version))),
                // What is in the cache stays: a server that starts may not know all its kinds yet.
                (Told::Absent, _) => self.miss(),
            }
        }
    }

    /// Takes an object of a watch, which the answer to a write of ours may have brought already.
    fn watched(&self, follower: &mut Follower, at: &Range<usize>, read: &Read<K>) {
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
