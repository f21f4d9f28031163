//! Assumed pods that are waiting at the Permit extension point.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::PodInfo;

/// The maximum Permit timeout, as in upstream.
const MAX_PERMIT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The pods waiting on [`Permit`](crate::framework::Permit) plugins. Clones share state: a plugin that makes pods wait
/// keeps a clone and allows them through it, typically once the last member of a gang has a node.
#[derive(Debug, Clone, Default)]
pub struct WaitingPods {
    pods: Arc<Mutex<HashMap<Arc<str>, WaitingPodEntry>>>,
}

/// A pod waiting at the Permit extension point.
#[derive(Debug, Clone)]
pub struct WaitingPod {
    /// The waiting pod.
    pub pod: Arc<PodInfo>,
    /// The name of the node chosen for the pod.
    pub node: Arc<str>,
    /// The plugins that have yet to allow the pod.
    pub pending: Vec<&'static str>,
}

/// A Permit plugin's rejection of a waiting pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PermitRejection {
    pub(crate) plugin: &'static str,
    pub(crate) reason: String,
}

#[derive(Debug)]
struct WaitingPodEntry {
    pod: Arc<PodInfo>,
    node: Arc<str>,
    pending: Vec<PendingPermit>,
    verdict: oneshot::Sender<Result<(), PermitRejection>>,
}

impl WaitingPodEntry {
    /// Ends the wait of the pod's binding cycle.
    fn finish(self, verdict: Result<(), PermitRejection>) {
        // Ignore the send error: the receiver is dropped if the pod's binding was cancelled.
        _ = self.verdict.send(verdict);
    }
}

/// A plugin that has yet to allow a pod, and the time at which the pod is rejected if it has not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PendingPermit {
    plugin: &'static str,
    deadline: Instant,
}

/// The handle through which a binding cycle waits for the Permit result.
#[derive(Debug)]
pub(crate) struct PermitWaiter {
    waiting: WaitingPods,
    key: Arc<str>,
    uid: Arc<str>,
    verdict: oneshot::Receiver<Result<(), PermitRejection>>,
}

impl WaitingPods {
    /// The waiting pods, sorted by key.
    #[must_use]
    pub fn list(&self) -> Vec<WaitingPod> {
        let pods = self.pods.lock();
        let mut list: Vec<_> = pods
            .values()
            .map(|entry| WaitingPod {
                pod: Arc::clone(&entry.pod),
                node: Arc::clone(&entry.node),
                pending: entry.pending.iter().map(|permit| permit.plugin).collect(),
            })
            .collect();
        list.sort_unstable_by(|a, b| a.pod.key.cmp(&b.pod.key));
        list
    }

    pub(crate) fn len(&self) -> usize {
        self.pods.lock().len()
    }

    /// Allows the pod with this key on behalf of `plugin`; it is bound once no other plugin is pending. Returns whether
    /// the pod was waiting for `plugin`.
    pub fn allow(&self, key: &str, plugin: &str) -> bool {
        let mut pods = self.pods.lock();
        let Some(entry) = pods.get_mut(key) else { return false };

        let pending_before = entry.pending.len();
        entry.pending.retain(|permit| permit.plugin != plugin);
        let was_pending = entry.pending.len() < pending_before;

        if entry.pending.is_empty()
            && let Some(entry) = pods.remove(key)
        {
            entry.finish(Ok(()));
        }
        was_pending
    }

    /// Rejects the pod with this key on behalf of `plugin`: it releases its node and is requeued. Returns whether the
    /// pod was waiting.
    pub fn reject(&self, key: &str, plugin: &'static str, reason: impl Into<String>) -> bool {
        let Some(entry) = self.pods.lock().remove(key) else { return false };
        entry.finish(Err(PermitRejection { plugin, reason: reason.into() }));
        true
    }

    /// Makes a pod wait for these Permit plugins, each with its own timeout.
    pub(crate) fn add(
        &self,
        pod: Arc<PodInfo>,
        node: Arc<str>,
        plugins: &[(&'static str, Duration)],
        now: Instant,
    ) -> PermitWaiter {
        let key = Arc::clone(&pod.key);
        let uid = Arc::clone(&pod.uid);
        let pending = plugins
            .iter()
            .map(|&(plugin, timeout)| PendingPermit {
                plugin,
                deadline: now + timeout.min(MAX_PERMIT_TIMEOUT),
            })
            .collect();

        let (sender, receiver) = oneshot::channel();
        self.pods.lock().insert(Arc::clone(&key), WaitingPodEntry { pod, node, pending, verdict: sender });
        PermitWaiter { waiting: self.clone(), key, uid, verdict: receiver }
    }

    /// Returns the pod's pending plugin with the earliest deadline.
    fn first_to_time_out(&self, key: &str) -> Option<PendingPermit> {
        let pods = self.pods.lock();
        pods.get(key)?.pending.iter().copied().min_by_key(|permit| permit.deadline)
    }
}

impl PermitWaiter {
    /// Waits until all plugins allow the pod, one rejects it, or one times out.
    pub(crate) async fn wait(mut self) -> Result<(), PermitRejection> {
        let verdict = loop {
            // Without a pending plugin, the verdict has already been decided.
            let Some(first) = self.waiting.first_to_time_out(&self.key) else {
                break (&mut self.verdict).await;
            };
            tokio::select! {
                biased;
                verdict = &mut self.verdict => break verdict,
                () = sleep_until(first.deadline) => {}
            }

            // The plugin that timed out may have allowed the pod in the meantime, leaving another plugin pending.
            if self.waiting.first_to_time_out(&self.key) == Some(first) {
                self.waiting.reject(&self.key, first.plugin, self.rejection_message("timeout"));
            }
        };

        // The sender is dropped without a verdict when a newer pod of the same name replaces the entry.
        verdict.unwrap_or_else(|_| {
            Err(PermitRejection { plugin: "", reason: self.rejection_message("replaced") })
        })
    }

    fn rejection_message(&self, cause: &str) -> String {
        let name = self.key.rsplit('/').next().unwrap_or_default();
        format!("pod {name:?} rejected while waiting on permit: {cause}")
    }
}

impl Drop for PermitWaiter {
    /// Removes the waiting pod when its binding is cancelled, unless the entry belongs to a newer pod with
    /// the same name.
    fn drop(&mut self) {
        let mut pods = self.waiting.pods.lock();
        if pods.get(&self.key).is_some_and(|entry| entry.pod.uid == self.uid) {
            pods.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;

    fn pod(name: &str) -> Arc<PodInfo> {
        let pod = json!({"metadata": {"name": name, "namespace": "ns", "uid": name}});
        Arc::new(PodInfo::parse(serde_json::from_value::<Pod>(pod).unwrap()).unwrap())
    }

    fn wait(waiting: &WaitingPods, seconds: &[(&'static str, u64)]) -> PermitWaiter {
        let limits: Vec<_> = seconds.iter().map(|(name, s)| (*name, Duration::from_secs(*s))).collect();
        waiting.add(pod("p"), "n".into(), &limits, Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn permit_requires_all_plugins_to_allow() {
        let waiting = WaitingPods::default();
        let waiter = tokio::spawn(wait(&waiting, &[("A", 10), ("B", 10)]).wait());
        assert_eq!(waiting.list()[0].pending, ["A", "B"]);
        assert!(waiting.allow("ns/p", "A"));
        assert!(!waiting.allow("ns/p", "A"), "once is enough");
        assert_eq!(waiting.list()[0].pending, ["B"]);
        assert!(waiting.allow("ns/p", "B"));
        assert_eq!(waiter.await.unwrap(), Ok(()));
        assert!(waiting.list().is_empty());
        assert!(!waiting.allow("ns/p", "B") && !waiting.reject("ns/p", "B", "too late"));
    }

    #[tokio::test(start_paused = true)]
    async fn permit_fails_on_first_rejection() {
        let waiting = WaitingPods::default();
        let waiter = wait(&waiting, &[("A", 10), ("B", 10)]);
        assert!(waiting.reject("ns/p", "B", "no"));
        assert_eq!(waiter.wait().await, Err(PermitRejection { plugin: "B", reason: "no".into() }));
    }

    #[tokio::test(start_paused = true)]
    async fn permit_times_out_within_15_minutes() {
        let waiting = WaitingPods::default();
        let start = Instant::now();
        let rejection = wait(&waiting, &[("A", 10), ("B", 3600)]).wait().await.unwrap_err();
        assert_eq!(rejection.plugin, "A");
        assert_eq!(rejection.reason, "pod \"p\" rejected while waiting on permit: timeout");
        assert_eq!(start.elapsed().as_secs(), 10);
        let waiter = tokio::spawn(wait(&waiting, &[("A", 10), ("B", 3600)]).wait());
        waiting.allow("ns/p", "A");
        assert_eq!(waiter.await.unwrap().unwrap_err().plugin, "B");
        assert_eq!(start.elapsed().as_secs(), 910, "nobody may wait longer than 15 minutes");
    }
}
