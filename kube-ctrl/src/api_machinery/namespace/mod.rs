//! Finalizes terminating namespaces.

mod grace_period;
mod plan;
#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::objects::pods::{self, Pod};
use crate::runner::discovery::DiscoveredResource;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring, metadata};
use futures::future::join_all;
use grace_period::GracePeriods;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, ObjectMeta};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The size of the first list page, which is used to check whether deletion of a resource's objects has begun.
const FIRST_PAGE_SIZE: u32 = 16;
/// The size of all further list pages.
const PAGE_SIZE: u32 = 500;

/// The `namespace-controller`, which deletes all content of a terminating namespace, pods first, and then
/// removes the `kubernetes` finalizer. As upstream, it starts 5 s after it has seen the namespace terminating.
#[derive(Debug)]
pub(crate) struct NamespaceController {
    informers: Arc<Informers>,
    namespaces: Informer<Namespace>,
    pods: Informer<Pod>,
    grace_periods: GracePeriods,
}

/// A terminating namespace and its remaining content.
#[derive(Debug)]
pub(crate) struct NamespaceReconcileInput {
    namespace: Arc<Namespace>,
    /// The remaining grace period. Content is listed only once this is zero.
    grace_period: Duration,
    contents: Vec<RemainingResourceObjects>,
    discovery_failures: Vec<String>,
    list_failures: Vec<String>,
}

/// The remaining objects of one resource in a terminating namespace.
#[derive(Debug)]
struct RemainingResourceObjects {
    resource: DiscoveredResource,
    items: Vec<RemainingObject>,
    /// The list's `remainingItemCount`. The objects beyond the fetched page are not listed, because one
    /// `deletecollection` request deletes them all.
    unlisted: usize,
}

#[derive(Clone, Debug)]
struct RemainingObject {
    key: Key,
    uid: String,
    finalizers: Vec<String>,
    deleting: bool,
}

impl NamespaceController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self {
            informers: informers.clone(),
            namespaces: informers.get(),
            pods: informers.get(),
            grace_periods: GracePeriods::default(),
        }
    }

    async fn list_remaining(
        &self,
        namespace: &str,
        resource: DiscoveredResource,
    ) -> Result<RemainingResourceObjects> {
        let client = self.informers.client();
        let is_pods = resource.resource.group.is_empty() && resource.resource.plural == "pods";
        let mut items = Vec::new();
        let mut unlisted = 0;
        let mut params = ListParams::default().limit(FIRST_PAGE_SIZE);
        loop {
            let page = match metadata::list(&client, &resource.resource, Some(namespace), &params).await {
                Ok(page) => page,
                // The resource no longer exists, for example because its CRD was deleted.
                Err(error) if error.is_not_found() => break,
                Err(error) => return Err(error),
            };
            items.extend(page.items.iter().map(|object| RemainingObject::new(&object.metadata)));

            let more = page.metadata.remaining_item_count.and_then(|more| usize::try_from(more).ok());
            if is_pods
                && let Some(more) = more
                && items.iter().all(|item| item.deleting)
                && let Some(cached) =
                    terminating_pods(&self.pods.in_namespace(namespace), items.len().saturating_add(more))
            {
                items = cached;
                break;
            }

            let Some(token) = page.metadata.continue_.filter(|token| !token.is_empty()) else { break };
            // One `deletecollection` request will delete all objects, so the rest need not be listed.
            if resource.supports(&["deletecollection"]) && items.iter().all(|item| !item.deleting) {
                unlisted = more.unwrap_or(0);
                break;
            }
            params = ListParams::default().limit(PAGE_SIZE).continue_token(&token);
        }
        Ok(RemainingResourceObjects { resource, items, unlisted })
    }
}

/// Returns the cached pods if they account for the `count` that the API server reports, and all are terminating. The
/// controller then only waits, which is not worth listing thousands of pods for in every pass.
fn terminating_pods(cached: &[Arc<Pod>], count: usize) -> Option<Vec<RemainingObject>> {
    let is_usable = cached.len() >= count && cached.iter().all(|pod| pods::is_terminating(pod));
    is_usable.then(|| cached.iter().map(|pod| RemainingObject::new(&pod.metadata)).collect())
}

fn is_finalized(namespace: &Namespace) -> bool {
    let finalizers = namespace.spec.as_ref().and_then(|spec| spec.finalizers.as_ref());
    finalizers.is_none_or(|finalizers| !finalizers.iter().any(|name| name == plan::FINALIZER))
}

impl Reconcile for NamespaceController {
    type View = NamespaceReconcileInput;

    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn workers(&self) -> usize {
        10
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Namespace>();
        let namespaces = self.namespaces.clone();
        let pods = self.pods.clone();
        // Enqueue a terminating namespace only when its last pod is gone, since the remaining content is
        // deleted after the pods.
        wiring.watch::<Pod>(move |change| {
            let (Some(deleted), None) = (&change.old, &change.new) else { return Vec::new() };
            let Some(name) = &deleted.metadata.namespace else { return Vec::new() };
            if !pods.is_empty_in(name) {
                return Vec::new();
            }

            let key = Key::cluster(name);
            match namespaces.get(&key) {
                Some(namespace) if namespace.metadata.deletion_timestamp.is_some() => vec![key],
                _ => Vec::new(),
            }
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<NamespaceReconcileInput>> {
        let namespace = match self.namespaces.get(key) {
            Some(found) if found.metadata.deletion_timestamp.is_some() && !is_finalized(&found) => found,
            _ => {
                self.grace_periods.remove(key);
                return Ok(None);
            }
        };

        let uid = namespace.metadata.uid.as_deref();
        let grace_period = self.grace_periods.remaining(key, uid, Instant::now());
        let mut view = NamespaceReconcileInput {
            namespace,
            grace_period,
            contents: Vec::new(),
            discovery_failures: Vec::new(),
            list_failures: Vec::new(),
        };
        if !grace_period.is_zero() {
            return Ok(Some(view));
        }

        let discovery = self.informers.resources().await?;
        let resources = discovery
            .resources
            .iter()
            .filter(|resource| resource.namespaced && resource.supports(&["delete", "list"]))
            .cloned();
        let lists = join_all(resources.map(|resource| self.list_remaining(&key.name, resource))).await;

        // Failures go into the namespace's conditions, and do not keep the other resources from being deleted.
        view.discovery_failures.clone_from(&discovery.failures);
        for list in lists {
            match list {
                Ok(content) if content.items.is_empty() => {}
                Ok(content) => view.contents.push(content),
                Err(error) => view.list_failures.push(error.to_string()),
            }
        }
        Ok(Some(view))
    }

    fn plan(&self, view: &NamespaceReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &NamespaceReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        plan::report(view, outcome, now)
    }
}

impl RemainingObject {
    fn new(metadata: &ObjectMeta) -> Self {
        Self {
            key: metadata.into(),
            uid: metadata.uid.clone().unwrap_or_default(),
            finalizers: metadata.finalizers.clone().unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
        }
    }

    fn is_blocked_by_finalizers(&self) -> bool {
        self.deleting && !self.finalizers.is_empty()
    }
}

impl RemainingResourceObjects {
    fn is_resource(&self, group: &str, plural: &str) -> bool {
        self.resource.resource.group == group && self.resource.resource.plural == plural
    }
}
