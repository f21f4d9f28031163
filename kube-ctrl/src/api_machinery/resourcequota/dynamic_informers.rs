//! Informers for resources without a typed informer, each started when a quota first refers to the resource.

use super::{DEVICE_CLASSES, GroupResource, RESOURCE_CLAIMS, affected_quotas};
use crate::error::{Error, Result};
use crate::runner::discovery::DiscoveredResource;
use crate::runner::{Informer, Informers, Key, Queue};
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::Resource;
use kube::api::DynamicObject;
use kube_ctrl_informer::{JsonProjection, Source, seed_for};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Drops `managedFields`, which may be nested too deeply to decode. An object that is not decoded would not be counted.
const WITHOUT_MANAGED_FIELDS: JsonProjection = JsonProjection::Within(&[(
    "metadata",
    JsonProjection::Within(&[("managedFields", JsonProjection::Nothing)]),
)]);
/// Drops the large metadata of objects that are only counted.
const COUNTED: JsonProjection = JsonProjection::Within(&[(
    "metadata",
    JsonProjection::Within(&[
        ("annotations", JsonProjection::Nothing),
        ("labels", JsonProjection::Nothing),
        ("managedFields", JsonProjection::Nothing),
    ]),
)]);

/// How long a quota waits for the first list of a resource before its other resources are counted. The list fails
/// for as long as a conversion webhook is down.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
struct StartedInformer {
    informer: Informer<DynamicObject>,
    started_at: Instant,
}

#[derive(Debug)]
pub(super) struct DynamicInformers {
    informers: Arc<Informers>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
    queue: Mutex<Option<Arc<Queue>>>,
    /// The running informers, keyed by API group and plural resource name.
    by_resource: Mutex<HashMap<(String, String), StartedInformer>>,
}

impl DynamicInformers {
    pub(super) fn new(informers: Arc<Informers>, tasks: TaskTracker, shutdown: CancellationToken) -> Self {
        Self { informers, tasks, shutdown, queue: Mutex::default(), by_resource: Mutex::default() }
    }

    /// Sets the work queue to which object changes add the affected quotas.
    pub(super) fn wire(&self, queue: Arc<Queue>) {
        *self.queue.lock() = Some(queue);
    }

    /// Returns the informer for a resource, starting it if needed, or `None` if the API server does not
    /// serve the resource or fails to list it.
    pub(super) async fn get(
        &self,
        resource: GroupResource<'_>,
        quotas: &Informer<ResourceQuota>,
    ) -> Result<Option<Informer<DynamicObject>>> {
        let name = (resource.group.to_owned(), resource.plural.to_owned());
        let known = self.by_resource.lock().get(&name).cloned();
        let StartedInformer { informer, started_at } = match known {
            Some(informer) => informer,
            None => {
                let discovery = self.informers.resources().await?;
                let found = discovery.resources.iter().find(|found| {
                    GroupResource::of(&found.resource) == resource
                        && (found.namespaced || resource == DEVICE_CLASSES)
                        && found.supports(&["list", "watch"])
                });
                let Some(found) = found else { return Ok(None) };

                // Another worker may have started the informer in the meantime.
                self.by_resource
                    .lock()
                    .entry(name)
                    .or_insert_with(|| self.watch(found, quotas.clone()))
                    .clone()
            }
        };
        if informer.is_synced() {
            return Ok(Some(informer));
        }

        // Claims add to the usage of extended resources, which would be too low without them.
        let is_optional = ![RESOURCE_CLAIMS, DEVICE_CLASSES].contains(&resource);
        if is_optional && started_at.elapsed() > SYNC_TIMEOUT {
            tracing::debug!(
                group = resource.group,
                resource = resource.plural,
                "informer cache is not synced, so the quota keeps its previous usage of the resource"
            );
            return Ok(None);
        }
        Err(Error::Pending(format!("informer cache for {} is not synced", resource.plural)))
    }

    fn watch(&self, discovered: &DiscoveredResource, quotas: Informer<ResourceQuota>) -> StartedInformer {
        let informer = Informer::<DynamicObject>::default();
        let resource = discovered.resource.clone();
        let path = DynamicObject::url_path(&resource, None);
        let source = Source::new(self.informers.client(), path, seed_for(&resource.plural));

        // The quota usage of a ResourceClaim depends on its spec and that of its DeviceClasses. Other resources
        // are only counted, so their metadata is enough.
        let needs_spec = [RESOURCE_CLAIMS, DEVICE_CLASSES].contains(&GroupResource::of(&resource));
        let source = if needs_spec { source } else { source.metadata_only() };

        if let Some(queue) = self.queue.lock().clone() {
            self.recount_after_late_sync(informer.clone(), quotas.clone(), queue.clone());
            informer.on_change(move |change| {
                let keys = match GroupResource::of(&resource) {
                    // A DeviceClass is cluster-scoped, so it may affect any quota.
                    DEVICE_CLASSES => quotas.list().iter().map(|quota| Key::of(quota.as_ref())).collect(),
                    other => affected_quotas(&quotas, &queue, other, change),
                };
                for key in keys {
                    queue.add(key);
                }
            });
        }

        let read: fn(&str) -> _ =
            if needs_spec { |text| WITHOUT_MANAGED_FIELDS.decode(text) } else { |text| COUNTED.decode(text) };
        let following = informer.clone();
        let shutdown = self.shutdown.clone();
        self.informers.critical_tasks().spawn(&self.tasks, async move {
            shutdown.run_until_cancelled(following.follow_text(source, read)).await;
        });
        StartedInformer { informer, started_at: Instant::now() }
    }

    fn recount_after_late_sync(
        &self,
        informer: Informer<DynamicObject>,
        quotas: Informer<ResourceQuota>,
        queue: Arc<Queue>,
    ) {
        let started_at = Instant::now();
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            informer.synced().await;
            if started_at.elapsed() > SYNC_TIMEOUT {
                // Quotas may have been counted without this resource in the meantime.
                for quota in quotas.list() {
                    queue.add(Key::of(quota.as_ref()));
                }
            }
        }));
    }
}
