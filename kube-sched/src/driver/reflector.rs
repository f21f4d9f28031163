//! Tells the scheduling loop what happens to the objects of one kind, those among it that vanished while nobody looked.

use std::collections::HashSet;

use futures::StreamExt;
use kube::Client;
use kube_ctrl_informer::{Event, Key, Source};
use tokio::sync::mpsc;

use super::watched::{Observed, Row, Seen};
use crate::shared::Shared;

/// Tells what happens to the objects of one kind.
///
/// One that cannot be read stays as it was last: a pod takes up its room whether or not anybody can read it. One that never could be read
/// is not there.
pub(super) struct Reflector {
    source: Source,
    row: &'static Row,
    changes: mpsc::Sender<Observed>,
    /// The keys of all objects: enough to notice which vanished while the watch was down.
    known: HashSet<String>,
    /// Those that a list has named so far, while there is one under way.
    listed: Option<HashSet<String>>,
}

/// Nobody listens any more.
#[derive(Debug)]
struct Unheard;

impl Reflector {
    /// The seed spreads the retries of many clients.
    pub(super) fn new(client: Client, row: &'static Row, changes: mpsc::Sender<Observed>, seed: u64) -> Self {
        let source = Source::new(client, row.path, seed);
        Self { source, row, changes, known: HashSet::new(), listed: None }
    }

    /// Runs until nobody listens any more.
    pub(super) async fn run(mut self) {
        let (row, mut shared) = (self.row, Shared::default());
        let mut events = self.source.clone().events_from_text(move |text| (row.read)(text, &mut shared));
        while let Some(event) = events.next().await {
            if self.take(event).await.is_err() {
                return;
            }
        }
    }

    async fn take(&mut self, event: Event<Seen>) -> Result<(), Unheard> {
        match event {
            Event::Begun => self.listed = Some(HashSet::new()),
            Event::Applied(Seen { key, observed, .. }) => {
                self.note(key);
                self.send(observed).await?;
            }
            Event::Unreadable(object) => self.note(object.key().to_string()),
            Event::Deleted(metadata) => {
                let key = Key::from(&*metadata).to_string();
                self.known.remove(&key);
                self.send((self.row.forget)(key)).await?;
            }
            Event::Listed(_) => {
                self.forget_unlisted().await?;
                self.send(Observed::Synced(self.row.kind)).await?;
            }
            // There are no objects of a kind that the server does not have.
            Event::Absent => self.send(Observed::Synced(self.row.kind)).await?,
            _ => {}
        }
        Ok(())
    }

    fn note(&mut self, key: String) {
        if let Some(listed) = &mut self.listed {
            listed.insert(key.clone());
        }
        self.known.insert(key);
    }

    async fn forget_unlisted(&mut self) -> Result<(), Unheard> {
        let listed = self.listed.take().unwrap_or_default();
        let mut gone: Vec<_> = self.known.difference(&listed).cloned().collect();
        gone.sort_unstable();
        self.known = listed;
        for key in gone {
            self.send((self.row.forget)(key)).await?;
        }
        Ok(())
    }

    async fn send(&self, observed: Observed) -> Result<(), Unheard> {
        self.changes.send(observed).await.map_err(|_| Unheard)
    }
}

#[cfg(test)]
mod tests;
