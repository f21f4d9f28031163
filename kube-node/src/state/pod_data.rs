//! Divides [`Config::pod_data_limit`] among pods and namespaces.
//!
//! A quarter of the limit is split evenly among the node's pods, so that a small pod always starts. What pods take
//! beyond that comes from the rest, of which one namespace cannot take all.

use std::{collections::HashMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use vecmap::VecMap;

use crate::{
    Error, Result,
    config::Config,
    host::locks::KeyedSemaphores,
    pod::{
        byte_budget::{ByteBudget, format_size},
        uid::{PodUid, uid_of},
    },
};

/// The most that one operation may fetch or build, however high the limit is.
const MAX_OPERATION_BYTES: usize = 64 << 20;
/// The bounds on the number of sets of fetched objects that one namespace holds at a time.
const MIN_CONCURRENT_FETCHES: usize = 2;
const MAX_CONCURRENT_FETCHES: usize = 16;

/// The reason why a pod occupies the kubelet's memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PodData {
    /// The records, mounts and watches for the pod's containers and volumes.
    Spec,
    /// The files of a volume in a tmpfs. Their pages are charged to the cgroup that wrote them.
    Volume(String),
    /// The environment and arguments of a container, until the runtime has them.
    Start(String),
}

#[derive(Debug, Default)]
struct PodCharges {
    namespace: String,
    charges: VecMap<PodData, usize>,
    total: usize,
}

/// Accounts for the kubelet's memory that pods occupy. Clones share the same accounts.
#[derive(Debug, Clone)]
pub(crate) struct PodDataLimiter {
    limit: usize,
    /// The bytes that each pod gets, whatever the others take.
    allowance: usize,
    by_uid: Arc<Mutex<HashMap<PodUid, PodCharges>>>,
    fetches: Arc<KeyedSemaphores>,
}

impl PodDataLimiter {
    pub(crate) fn new(config: &Config) -> Self {
        let limit = config.pod_data_limit;
        let all_allowances = quarter_of(limit);
        let allowance = all_allowances / config.max_pods.max(1) as usize;

        // Fetched objects are not charged. Instead, a namespace gets as many permits as the largest fetches that fit
        // within the limit.
        let permits = (limit / MAX_OPERATION_BYTES).clamp(MIN_CONCURRENT_FETCHES, MAX_CONCURRENT_FETCHES);
        Self { limit, allowance, by_uid: Arc::default(), fetches: Arc::new(KeyedSemaphores::new(permits)) }
    }

    /// Returns the budget for what one operation fetches or builds.
    pub(crate) fn budget(&self, what: &'static str) -> ByteBudget {
        ByteBudget::new(what, self.operation_limit())
    }

    /// Returns the bytes that one operation may fetch or build: a quarter of the limit, up to a fixed maximum.
    pub(crate) fn operation_limit(&self) -> usize {
        quarter_of(self.limit).min(MAX_OPERATION_BYTES)
    }

    /// Returns the bytes that all pods may take beyond their allowances: the three quarters of the limit that the
    /// allowances leave.
    fn node_excess_limit(&self) -> usize {
        quarter_of(self.limit) * 3
    }

    /// Returns the bytes that the pods of one namespace may take beyond their allowances: half of the limit, so
    /// that some remain for other namespaces.
    fn namespace_excess_limit(&self) -> usize {
        self.limit / 2
    }

    /// Waits until the namespace may hold another set of fetched objects. Each namespace has its own permits, so
    /// that none waits for another.
    pub(crate) async fn fetch_permit(&self, namespace: &str) -> Option<OwnedSemaphorePermit> {
        // Acquiring fails only for a closed semaphore, and these are never closed.
        self.fetches.get(namespace).acquire_owned().await.ok()
    }

    /// Sets the bytes that `data` takes. If there is no room, this fails and the previous charge stays.
    pub(crate) fn charge(&self, pod: &Pod, data: PodData, bytes: usize) -> Result<()> {
        let uid = uid_of(pod);
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mut pods = self.by_uid.lock();

        let current = pods.get(uid);
        let previous = current.and_then(|own| own.charges.get(&data)).copied().unwrap_or(0);
        let total = (current.map_or(0, |own| own.total) - previous).saturating_add(bytes);
        if bytes > previous && total > self.allowance {
            let others = pods.iter().filter(|(other, _)| other.as_str() != uid).map(|(_, charges)| charges);
            self.check_room(namespace, total, others)?;
        }

        let own = pods
            .entry(PodUid::from(uid))
            .or_insert_with(|| PodCharges { namespace: namespace.to_owned(), ..PodCharges::default() });
        own.charges.insert(data, bytes);
        own.total = total;
        Ok(())
    }

    /// Checks that a pod may take `total` bytes beside the `others`. `total` must exceed the pod's allowance.
    fn check_room<'a>(
        &self,
        namespace: &str,
        total: usize,
        others: impl Iterator<Item = &'a PodCharges>,
    ) -> Result<()> {
        let mut in_namespace = total - self.allowance;
        let mut on_node = in_namespace;
        for other in others {
            let excess = other.total.saturating_sub(self.allowance);
            on_node = on_node.saturating_add(excess);
            if other.namespace == namespace {
                in_namespace = in_namespace.saturating_add(excess);
            }
        }

        if in_namespace > self.namespace_excess_limit() {
            let pods = format!("the pods of namespace {namespace}");
            return Err(no_room_error(total, &pods, self.namespace_excess_limit()));
        }
        if on_node > self.node_excess_limit() {
            return Err(no_room_error(total, "all pods", self.node_excess_limit()));
        }
        Ok(())
    }

    pub(crate) fn release(&self, uid: &str, data: &PodData) {
        if let Some(own) = self.by_uid.lock().get_mut(uid) {
            own.total -= own.charges.swap_remove(data).unwrap_or(0);
        }
    }

    pub(crate) fn release_pod(&self, uid: &str) {
        self.by_uid.lock().remove(uid);
    }
}

fn quarter_of(bytes: usize) -> usize {
    bytes / 4
}

/// Returns the error for a pod whose `needed` bytes do not fit within the `limit` that these `pods` share.
fn no_room_error(needed: usize, pods: &str, limit: usize) -> Error {
    Error::Failed(format!(
        "the pod's containers, volumes and environment need {} of the kubelet's memory, of which {pods} together get {}",
        format_size(needed),
        format_size(limit)
    ))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::{from_value, json};

    use super::*;

    /// Each pod gets 100 KiB. Beyond that, a namespace gets 2,000 KiB and all together 3,000 KiB.
    fn limiter() -> PodDataLimiter {
        PodDataLimiter::new(&Config { pod_data_limit: 4000 << 10, max_pods: 10, ..Config::default() })
    }

    #[test]
    fn pod_data_of_one_namespace_leaves_room_for_others() {
        let limiter = limiter();
        let charge = |namespace: &str, uid: &str, kib: usize| {
            let pod = from_value(json!({"metadata": {"namespace": namespace, "uid": uid}})).unwrap();
            limiter.charge(&pod, PodData::Spec, kib << 10).map_err(|error| error.to_string())
        };

        charge("a", "a1", 2100).unwrap();
        charge("a", "a1", 2100).expect("a charge replaces the previous one");
        assert!(charge("a", "a2", 101).unwrap_err().ends_with("namespace a together get 2000Ki"));
        charge("a", "a2", 100).unwrap();

        charge("b", "b1", 1100).unwrap();
        assert!(charge("c", "c1", 101).unwrap_err().ends_with("all pods together get 3000Ki"));
        charge("c", "c1", 100).unwrap();

        limiter.release("b1", &PodData::Spec);
        charge("c", "c1", 1100).unwrap();
        limiter.release_pod("a1");
        charge("a", "a2", 2100).unwrap();
    }

    #[test]
    fn pod_data_fetches_wait_only_for_their_own_namespace() {
        let limiter = limiter();
        let try_permit = |namespace| limiter.fetch_permit(namespace).now_or_never().flatten();

        let held = [try_permit("a").unwrap(), try_permit("a").unwrap()];
        assert!(try_permit("a").is_none());
        assert!(try_permit("b").is_some());
        drop(held);
        assert!(try_permit("a").is_some());
    }
}
