//! Keeps a cache equal to what a source tells.

use super::cache::{Cache, Progress};
use super::listing::{Listing, Read};
use super::state::revision;
use crate::Source;
use crate::follower::{Follower, Told};
use futures::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;

impl Cache {
    pub(super) fn run(self: &Arc<Self>, source: Source, read: Read) -> BoxFuture<'_, ()> {
        // An async function is compiled wherever it is polled; boxed, it is compiled here.
        Box::pin(self.follow(source, read))
    }

    async fn follow(self: &Arc<Self>, source: Source, read: Read) {
        let decoders = source.decoders();
        let (mut follower, mut list) = (Follower::new(source), None::<Listing>);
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
    fn watched(&self, follower: &mut Follower, at: &Range<usize>, read: &Read) {
        let head = follower.passed(at);
        if self.covering(&head).is_some() {
            self.state.write().forget_unreadable(|| head.key());
            return self.progress(revision(Some(&head.version)));
        }
        match read(follower.text(at)) {
            Ok(object) => self.apply(object),
            Err(error) => self.keep(Arc::new(follower.unreadable(at, &*error))),
        }
    }

    /// Takes note that the server does not have the kind.
    fn miss(&self) {
        self.progress.send_if_modified(|progress| {
            let waits = *progress == Progress::Waiting;
            if waits {
                *progress = Progress::Absent;
            }
            waits
        });
    }
}
