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
        self.monitors.read().iter().find_map(|monitor| {
            let object = monitor.objects.by_uid(uid).into_iter().next()?;
            Some(GraphNode { resource: monitor.resource.clone(), object })
        })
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
        let monitors = self.monitors.read();
        let mut resources = monitors.iter().map(|monitor| &monitor.resource);
        resources.find(|found| found.resource.kind == kind && found.resource.group == group).cloned()
    }

    /// Fails while a resource's cache is unsynced and still within `SYNC_TIMEOUT`.
    pub(super) fn check_synced(&self) -> Result<()> {
        for monitor in self.monitors.read().iter() {
            // A resource that was removed before its first list counts as synced.
            if !monitor.objects.is_settled() && monitor.started_at.elapsed() < SYNC_TIMEOUT {
                let resource = monitor.resource.group_resource();
                return Err(Error::Pending(format!("informer cache for {resource} is not synced")));
            }
        }
        Ok(())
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
        let previous = self.last_discovery.lock().replace(found.clone());
        // The discovery cache returns the same `Arc` for as long as nothing changes.
        if previous.is_some_and(|previous| Arc::ptr_eq(&previous, &found)) {
            return Ok(());
        }

        let desired: Vec<_> = found.resources.iter().filter(|resource| is_collectable(resource)).collect();
        let served: HashSet<_> = desired.iter().map(|resource| resource.identity()).collect();
        let mut monitors = self.monitors.write();

        // Keep watching all resources after a partial discovery failure, since the failed API group may still
        // exist.
        if found.failures.is_empty() {
            for removed in monitors.extract_if(.., |monitor| !served.contains(&monitor.resource.identity())) {
                tracing::debug!(
                    resource = removed.resource.group_resource(),
                    "garbage collector stops monitoring a resource that is not served"
                );
                removed.stop.cancel();
            }
        }

        let monitored: HashSet<_> = monitors.iter().map(|monitor| monitor.resource.identity()).collect();
        let new: Vec<_> =
            desired.into_iter().filter(|resource| !monitored.contains(&resource.identity())).collect();
        for resource in new {
            monitors.push(self.start_monitor(resource.clone(), informers, queue, tasks, shutdown));
        }
        Ok(())
    }

    fn start_monitor(
        self: &Arc<Self>,
        resource: DiscoveredResource,
        informers: &Informers,
        queue: &Arc<Queue>,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) -> ResourceMonitor {
        let stop = shutdown.child_token();
        let shared = informers.metadata_cache(&resource.resource);
        let is_shared = shared.is_some();
        let objects = shared.unwrap_or_else(|| {
            let informer = Informer::<PartialObjectMeta>::default();
            informers.watch_owners(&resource.resource, &informer, tasks, &stop);
            Arc::new(informer)
        });
        objects.index_owners();

        // A shared informer outlives its monitor, so it may still have the handler of an earlier one.
        let registered = self.shared_handlers.lock().get(&resource.group_resource()).cloned();
        let has_owners = match registered {
            Some(has_owners) if is_shared => has_owners,
            _ => self.add_handler(objects.as_ref(), queue.clone()),
        };
        if is_shared {
            self.shared_handlers.lock().insert(resource.group_resource(), has_owners.clone());
        }

        ResourceMonitor {
            resource: Arc::new(resource),
            objects,
            has_owners,
            started_at: Instant::now(),
            stop,
        }
    }

    /// Enqueues the changes of a cache from now on. Returns a flag that is set once any of its objects has an owner.
    fn add_handler(self: &Arc<Self>, objects: &dyn MetadataCache, queue: Arc<Queue>) -> Arc<AtomicBool> {
        let has_owners = Arc::<AtomicBool>::default();
        let flag = has_owners.clone();
        // The graph holds the cache, which holds the handler, so a strong reference would be a cycle.
        let graph = Arc::downgrade(self);
        objects.add_metadata_handler(Arc::new(move |old, new| {
            flag.fetch_or(new.is_some_and(|new| !owners(new).is_empty()), Ordering::SeqCst);
            if let Some(graph) = graph.upgrade() {
                enqueue_change(&graph, old, new, &queue);
            }
        }));
        has_owners
    }
}

fn is_collectable(resource: &DiscoveredResource) -> bool {
    resource.supports(&["delete", "list", "watch"]) && resource.resource.plural != "events"
}
