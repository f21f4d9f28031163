//! One cache per resource, searched by uid and by owner: the one that other controllers have too, or one of metadata alone.

use super::node::{Node, owners};
use super::notice::{concerned, notice};
use crate::discovery::{Discovered, Discovery};
use crate::runner::{Anything, Informer, Informers, Keys, Queue};
use crate::{Error, Result};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::PartialObjectMeta;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A resource that cannot be listed for this long is gone on without.
const PATIENCE: Duration = Duration::from_secs(30);

/// Every object there is.
#[derive(Default)]
pub(super) struct Graph {
    watched: RwLock<Vec<Watched>>,
    /// Resources whose shared caches tell of changes: they do so for good.
    heard: Mutex<HashMap<String, Arc<AtomicBool>>>,
    /// What the server had when it was last asked.
    seen: Mutex<Option<Arc<Discovery>>>,
}

struct Watched {
    resource: Arc<Discovered>,
    objects: Arc<dyn Anything>,
    /// Whether any of them has ever had an owner. Of most resources none has.
    owned: Arc<AtomicBool>,
    since: Instant,
    stop: CancellationToken,
}

impl Watched {
    #[inline]
    fn owned_by(&self, uid: &str) -> Vec<Node> {
        if !self.owned.load(Ordering::SeqCst) {
            return Vec::new();
        }
        self.objects
            .owned_by(uid)
            .into_iter()
            .map(|object| Node { resource: self.resource.clone(), object })
            .collect()
    }
}

impl fmt::Debug for Graph {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Graph").field("resources", &self.watched.read().len()).finish_non_exhaustive()
    }
}

impl Graph {
    /// The object of a uid.
    pub(super) fn find(&self, uid: &str) -> Option<Node> {
        let node = |watched: &Watched| {
            let object = watched.objects.of_uid(uid).into_iter().next()?;
            Some(Node { resource: watched.resource.clone(), object })
        };
        self.watched.read().iter().find_map(node)
    }

    /// Every object that names this uid as an owner.
    pub(super) fn dependents(&self, uid: &str) -> Vec<Node> {
        self.watched.read().iter().flat_map(|watched| watched.owned_by(uid)).collect()
    }

    /// Whether anything may name this uid as an owner. Watches ask this, which must not wait while resources are added.
    pub(super) fn may_own(&self, uid: &str) -> bool {
        self.watched.try_read().is_none_or(|all| all.iter().any(|watched| !watched.owned_by(uid).is_empty()))
    }

    /// Whether an object's owner is known to be there and to stay. Does not wait either.
    pub(super) fn surely_lives(&self, owner: &OwnerReference, of: &ObjectMeta) -> bool {
        let Some(all) = self.watched.try_read() else { return false };
        let caches = all.iter().filter(|watched| watched.resource.resource.kind == owner.kind);
        caches.flat_map(|watched| watched.objects.of_uid(&owner.uid)).any(|found| {
            let ObjectMeta { namespace, deletion_timestamp, .. } = found.metadata();
            deletion_timestamp.is_none() && (namespace.is_none() || *namespace == of.namespace)
        })
    }

    /// The keys of all objects that there may be something to do about.
    pub(super) fn unsettled(&self) -> Keys {
        let caches: Vec<_> = self.watched.read().iter().map(|watched| watched.objects.clone()).collect();
        let objects = caches.into_iter().flat_map(|objects| objects.all());
        Box::new(objects.filter_map(|object| concerned(None, object.metadata())))
    }

    /// The resource of a kind.
    pub(super) fn resource(&self, api_version: &str, kind: &str) -> Option<Arc<Discovered>> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let watched = self.watched.read();
        let same = |watched: &&Watched| {
            watched.resource.resource.kind == kind && watched.resource.resource.group == group
        };
        watched.iter().find(same).map(|watched| watched.resource.clone())
    }

    /// Whether enough is known to decide anything.
    pub(super) fn check_synced(&self) -> Result<()> {
        let watched = self.watched.read();
        // Nothing is missing of a kind that went before it was listed.
        let missing = watched.iter().find(|w| !w.objects.is_known() && w.since.elapsed() < PATIENCE);
        match missing {
            Some(watched) => Err(Error::Pending(format!(
                "informer cache for {} is not synced",
                watched.resource.group_resource()
            ))),
            None => Ok(()),
        }
    }

    /// Starts watching new resources and stops watching those that are gone.
    pub(super) async fn rediscover(
        self: &Arc<Self>,
        informers: &Informers,
        queue: &Arc<Queue>,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) -> Result<()> {
        let found = informers.resources().await?;
        if self.seen.lock().replace(found.clone()).is_some_and(|seen| Arc::ptr_eq(&seen, &found)) {
            return Ok(());
        }
        let complete = found.failures.is_empty();
        let collectable = |resource: &Discovered| {
            resource.supports(&["delete", "list", "watch"]) && resource.resource.plural != "events"
        };
        let wanted: Vec<&Discovered> = found.resources.iter().filter(|found| collectable(found)).collect();
        let mut watched = self.watched.write();
        // A group that could not be read may still be there.
        watched.retain(|known| {
            let keep = !complete || wanted.iter().any(|resource| resource.is_same(&known.resource));
            if !keep {
                known.stop.cancel();
            }
            keep
        });
        for resource in wanted {
            if !watched.iter().any(|known| known.resource.is_same(resource)) {
                watched.push(self.watch(resource.clone(), informers, queue, (tasks, shutdown)));
            }
        }
        Ok(())
    }

    fn watch(
        self: &Arc<Self>,
        resource: Discovered,
        informers: &Informers,
        queue: &Arc<Queue>,
        (tasks, shutdown): (&TaskTracker, &CancellationToken),
    ) -> Watched {
        let (stop, queue) = (shutdown.child_token(), queue.clone());
        let shared = informers.anything(&resource.resource);
        let fresh = Arc::<AtomicBool>::default();
        let heard = |_| self.heard.lock().entry(resource.group_resource()).or_insert(fresh.clone()).clone();
        let owned = shared.as_ref().map_or(fresh.clone(), heard);
        let objects = shared.unwrap_or_else(|| {
            let informer = Informer::<PartialObjectMeta>::default();
            informers.watch_owners(&resource.resource, &informer, tasks, &stop);
            Arc::new(informer)
        });
        objects.index_owners();
        if Arc::ptr_eq(&owned, &fresh) {
            let graph = Arc::downgrade(self);
            objects.notify(Arc::new(move |old, new| {
                fresh.fetch_or(new.is_some_and(|new| !owners(new).is_empty()), Ordering::SeqCst);
                graph.upgrade().inspect(|graph| notice(graph, old, new, &queue));
            }));
        }
        Watched { resource: Arc::new(resource), objects, owned, since: Instant::now(), stop }
    }
}
