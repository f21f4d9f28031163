//! The ownership graph: one cache per resource, indexed by UID and by owner. It uses the shared informer if
//! there is one, and a metadata-only informer otherwise.

use super::enqueue::{enqueue_change, key_to_process};
use super::node::{GraphNode, owners};
use crate::error::{Error, Result};
use crate::runner::discovery::{DiscoveredResource, DiscoveryResult};
use crate::runner::{Informer, Informers, Keys, MetadataCache, Queue};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::PartialObjectMeta;
use parking_lot::{Mutex, RwLock};
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long to wait for a resource's cache to sync before continuing without it.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// The garbage collector's graph of all objects and their ownerReferences.
#[derive(Default)]
pub(super) struct DependencyGraph {
    monitors: RwLock<Vec<ResourceMonitor>>,
    /// Whether any object has had an owner, for each shared informer cache with a registered change handler.
    /// Handlers cannot be removed, so each is registered once.
    shared_handlers: Mutex<HashMap<String, Arc<AtomicBool>>>,
    /// The last discovery result.
    last_discovery: Mutex<Option<Arc<DiscoveryResult>>>,
}

struct ResourceMonitor {
    resource: Arc<DiscoveredResource>,
    objects: Arc<dyn MetadataCache>,
    /// Whether any object of this resource has ever had an owner. For most resources, none has.
    has_owners: Arc<AtomicBool>,
    started_at: Instant,
    stop: CancellationToken,
}

impl ResourceMonitor {
    #[inline]
    fn owned_by(&self, uid: &str) -> Vec<GraphNode> {
        if !self.has_owners.load(Ordering::SeqCst) {
            return Vec::new();
        }
        self.objects
            .owned_by(uid)
            .into_iter()
            .map(|object| GraphNode { resource: self.resource.clone(), object })
            .collect()
    }
}

impl fmt::Debug for DependencyGraph {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DependencyGraph")
            .field("resources", &self.monitors.read().len())
            .finish_non_exhaustive()
    }
}

impl DependencyGraph {
    /// Returns the object with this UID.
    pub(super) fn find(&self, uid: &str) -> Option<GraphNode> {
        let node = |monitor: &ResourceMonitor| {
            let object = monitor.objects.by_uid(uid).into_iter().next()?;
            Some(GraphNode { resource: monitor.resource.clone(), object })
        };
        self.monitors.read().iter().find_map(node)
    }

    /// Returns all objects that have an ownerReference to this UID.
    pub(super) fn dependents(&self, uid: &str) -> Vec<GraphNode> {
        self.monitors.read().iter().flat_map(|monitor| monitor.owned_by(uid)).collect()
    }

    /// Whether any object may have an ownerReference to this UID. Called from watch handlers, so it returns
    /// `true` rather than block while resources are being added.
    pub(super) fn may_have_dependents(&self, uid: &str) -> bool {
        self.monitors.try_read().is_none_or(|all| all.iter().any(|monitor| !monitor.owned_by(uid).is_empty()))
    }

    /// Whether an object's owner is cached and not being deleted. Returns `false` rather than wait for a lock.
    pub(super) fn is_owner_known_alive(&self, owner: &OwnerReference, dependent: &ObjectMeta) -> bool {
        let Some(all) = self.monitors.try_read() else { return false };
        let caches = all.iter().filter(|monitor| monitor.resource.resource.kind == owner.kind);
        caches.flat_map(|monitor| monitor.objects.by_uid(&owner.uid)).any(|found| {
            let ObjectMeta { namespace, deletion_timestamp, .. } = found.metadata();
            deletion_timestamp.is_none() && (namespace.is_none() || *namespace == dependent.namespace)
        })
    }

    /// Whether an owner's kind is cluster-scoped. Returns `false` rather than wait for a lock.
    pub(super) fn is_known_cluster_scoped(&self, owner: &OwnerReference) -> bool {
        let Some(all) = self.monitors.try_read() else { return false };
        let monitor = all.iter().find(|monitor| monitor.resource.resource.kind == owner.kind);
        monitor.is_some_and(|monitor| !monitor.resource.namespaced)
    }

    /// Returns the keys of all objects that may need garbage collection or finalization.
    pub(super) fn candidate_keys(&self) -> Keys {
        let caches: Vec<_> = self.monitors.read().iter().map(|monitor| monitor.objects.clone()).collect();
        let objects = caches.into_iter().flat_map(|objects| objects.all());
        Box::new(objects.filter_map(|object| key_to_process(None, object.metadata())))
    }

    /// Returns the monitored resource for an API version and kind.
    pub(super) fn resource(&self, api_version: &str, kind: &str) -> Option<Arc<DiscoveredResource>> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let monitored = self.monitors.read();
        let same = |monitored: &&ResourceMonitor| {
            monitored.resource.resource.kind == kind && monitored.resource.resource.group == group
        };
        monitored.iter().find(same).map(|monitored| monitored.resource.clone())
    }

    /// Fails while a resource's cache is unsynced and still within `SYNC_TIMEOUT`.
    pub(super) fn check_synced(&self) -> Result<()> {
        let monitored = self.monitors.read();
        // A resource that was removed before its first list counts as synced.
        let missing =
            monitored.iter().find(|w| !w.objects.is_settled() && w.started_at.elapsed() < SYNC_TIMEOUT);
        match missing {
            Some(monitored) => Err(Error::Pending(format!(
                "informer cache for {} is not synced",
                monitored.resource.group_resource()
            ))),
            None => Ok(()),
        }
    }

    /// Runs discovery, starts monitors for new resources, and stops those of removed resources.
    pub(super) async fn sync_monitors(
        self: &Arc<Self>,
        informers: &Informers,
        queue: &Arc<Queue>,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) -> Result<()> {
        let found = informers.resources().await?;
        if self
            .last_discovery
            .lock()
            .replace(found.clone())
            .is_some_and(|previous| Arc::ptr_eq(&previous, &found))
        {
            return Ok(());
        }
        let complete = found.failures.is_empty();
        let collectable = |resource: &DiscoveredResource| {
            resource.supports(&["delete", "list", "watch"]) && resource.resource.plural != "events"
        };
        let desired: Vec<&DiscoveredResource> =
            found.resources.iter().filter(|found| collectable(found)).collect();
        let served: HashSet<_> = desired.iter().map(|resource| resource.identity()).collect();
        let mut monitors = self.monitors.write();
        // Keep watching all resources after a partial discovery failure, since the failed API group may still
        // exist.
        monitors.retain(|monitor| {
            let keep = !complete || served.contains(&monitor.resource.identity());
            if !keep {
                monitor.stop.cancel();
            }
            keep
        });
        let monitored: HashSet<_> = monitors.iter().map(|monitor| monitor.resource.identity()).collect();
        let new: Vec<_> =
            desired.into_iter().filter(|resource| !monitored.contains(&resource.identity())).collect();
        for resource in new {
            monitors.push(self.start_monitor(resource.clone(), informers, queue, (tasks, shutdown)));
        }
        Ok(())
    }

    fn start_monitor(
        self: &Arc<Self>,
        resource: DiscoveredResource,
        informers: &Informers,
        queue: &Arc<Queue>,
        (tasks, shutdown): (&TaskTracker, &CancellationToken),
    ) -> ResourceMonitor {
        let stop = shutdown.child_token();
        let queue = queue.clone();
        let shared = informers.metadata_cache(&resource.resource);
        let new_flag = Arc::<AtomicBool>::default();
        let register = |_| {
            self.shared_handlers.lock().entry(resource.group_resource()).or_insert(new_flag.clone()).clone()
        };
        let has_owners = shared.as_ref().map_or(new_flag.clone(), register);
        let objects = shared.unwrap_or_else(|| {
            let informer = Informer::<PartialObjectMeta>::default();
            informers.watch_owners(&resource.resource, &informer, tasks, &stop);
            Arc::new(informer)
        });
        objects.index_owners();
        if Arc::ptr_eq(&has_owners, &new_flag) {
            let graph = Arc::downgrade(self);
            objects.add_metadata_handler(Arc::new(move |old, new| {
                new_flag.fetch_or(new.is_some_and(|new| !owners(new).is_empty()), Ordering::SeqCst);
                graph.upgrade().inspect(|graph| enqueue_change(graph, old, new, &queue));
            }));
        }
        ResourceMonitor {
            resource: Arc::new(resource),
            objects,
            has_owners,
            started_at: Instant::now(),
            stop,
        }
    }
}
