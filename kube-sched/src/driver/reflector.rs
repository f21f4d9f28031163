//! Tells the scheduling loop what happens to the objects of one kind, those among it that vanished while nobody looked.

use std::collections::HashSet;
use std::time::Duration;

use futures::StreamExt;
use kube::Client;
use kube_ctrl_informer::{Event, Key, Source};
use tokio::sync::mpsc;

use super::watched::{Kind, Observed, Row, Seen};
use crate::shared::Shared;

/// When a server is asked again that does not have a kind, and one that has not answered.
const REDISCOVERY: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(1)];

/// Tells what happens to the objects of one kind.
///
/// One that cannot be read stays as it was last: a pod takes up its room whether or not anybody can read it. One that never could be read
/// is not there.
pub(super) struct Reflector {
    client: Client,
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
        let source = Source::new(client.clone(), row.path, seed);
        Self { client, source, row, changes, known: HashSet::new(), listed: None }
    }

    /// Runs until nobody listens any more.
    pub(super) async fn run(mut self) {
        if self.row.kind == Kind::TaintRule && self.until_served().await.is_err() {
            return;
        }
        let (row, mut shared) = (self.row, Shared::default());
        let mut events = self.source.clone().events_from_text(move |text| (row.read)(text, &mut shared));
        while let Some(event) = events.next().await {
            if self.take(event).await.is_err() {
                return;
            }
        }
    }

    /// The scheduler's role has a kind only from the release on that serves it. An older server refuses a list, which would keep the
    /// scheduler from starting; its discovery answers everybody.
    async fn until_served(&self) -> Result<(), Unheard> {
        let (group, plural) = self.row.path.trim_start_matches("/apis/").rsplit_once('/').unwrap_or_default();
        loop {
            match self.client.list_api_group_resources(group).await {
                Ok(list) if list.resources.iter().any(|kind| kind.name == plural) => return Ok(()),
                Ok(_) | Err(kube::Error::SerdeError(_)) => {}
                Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => {}
                Err(_) => {
                    tokio::time::sleep(REDISCOVERY[1]).await;
                    continue;
                }
            }
            self.send(Observed::Synced(self.row.kind)).await?;
            tokio::time::sleep(REDISCOVERY[0]).await;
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
