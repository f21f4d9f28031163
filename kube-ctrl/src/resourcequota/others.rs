//! Caches of the kinds that quotas only count, each from the first quota on that names it.

use super::quotas_of;
use crate::discovery::Discovered;
use crate::runner::{Informer, Informers, Queue};
use crate::{Error, Result};
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::Resource;
use kube::api::DynamicObject;
use kube_ctrl_informer::{Sieve, Source, seed_for};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Drops `managedFields`, which may be nested too deeply to decode. An object that is not decoded would not be counted.
const COUNTED: Sieve = Sieve::Within(&[("metadata", Sieve::Within(&[("managedFields", Sieve::Nothing)]))]);

#[derive(Debug)]
pub(super) struct Others {
    informers: Arc<Informers>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
    queue: Mutex<Option<Arc<Queue>>>,
    /// By group and plural.
    known: Mutex<HashMap<(String, String), Informer<DynamicObject>>>,
}

impl Others {
    pub(super) fn new(informers: Arc<Informers>, tasks: TaskTracker, shutdown: CancellationToken) -> Self {
        Self { informers, tasks, shutdown, queue: Mutex::default(), known: Mutex::default() }
    }

    /// Names the queue that changes bring quotas to.
    pub(super) fn wire(&self, queue: Arc<Queue>) {
        *self.queue.lock() = Some(queue);
    }

    /// The objects of a kind; `None` if the server does not have it.
    pub(super) async fn get(
        &self,
        kind: (&str, &str),
        quotas: &Informer<ResourceQuota>,
    ) -> Result<Option<Informer<DynamicObject>>> {
        let name = (kind.0.to_owned(), kind.1.to_owned());
        let known = self.known.lock().get(&name).cloned();
        let informer = match known {
            Some(informer) => informer,
            None => {
                let countable = |known: &&Discovered| {
                    (known.resource.group.as_str(), known.resource.plural.as_str()) == kind
                        && known.namespaced
                        && known.supports(&["list", "watch"])
                };
                let all = self.informers.resources().await?;
                let Some(found) = all.resources.iter().find(countable) else { return Ok(None) };
                // Somebody else may have been faster.
                self.known.lock().entry(name).or_insert_with(|| self.watch(found, quotas.clone())).clone()
            }
        };
        match informer.is_synced() {
            true => Ok(Some(informer)),
            false => Err(Error::Pending(format!("informer cache for {} is not synced", kind.1))),
        }
    }

    fn watch(&self, found: &Discovered, quotas: Informer<ResourceQuota>) -> Informer<DynamicObject> {
        let informer = Informer::<DynamicObject>::default();
        let (group, plural) = (found.resource.group.clone(), found.resource.plural.clone());
        let path = DynamicObject::url_path(&found.resource, None);
        let source = Source::new(self.informers.client(), path, seed_for(&plural));
        // Only of these anything but their number counts.
        let source = if plural == "resourceclaims" { source } else { source.metadata_only() };
        if let Some(queue) = self.queue.lock().clone() {
            informer.on_change(move |change| {
                quotas_of(&quotas, &queue, (&group, &plural), change)
                    .into_iter()
                    .for_each(|key| queue.add(key));
            });
        }
        let (following, shutdown) = (informer.clone(), self.shutdown.clone());
        self.tasks.spawn(async move {
            shutdown.run_until_cancelled(following.follow_text(source, |text| COUNTED.decode(text))).await;
        });
        informer
    }
}
