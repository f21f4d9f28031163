//! A hollow kubelet. For each pod it watches the ConfigMap and Secret, and sends the requests of
//! `pod_lifecycle`. It renews its Lease every 10 s and reports its status every 5 minutes.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use futures::StreamExt;
use http::Method;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::NodeLoad;
use super::client::SimulatedClient;
use super::objects::{self, PartialObject};
use super::observer::ObservedPodsAndNodes;
use super::pod_lifecycle::{self, PodRequest};
use super::reflector::{Reflector, ReflectorEvent};
use super::stats::WatchDeliveryChecker;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
pub(super) const LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(10);
const STATUS_REPORT_INTERVAL: Duration = Duration::from_secs(300);

pub(super) struct HollowKubelet {
    number: usize,
    name: String,
    load: NodeLoad,
    client: Rc<SimulatedClient>,
    observed: Rc<RefCell<ObservedPodsAndNodes>>,
    /// The node's pods, by UID.
    pub(super) pods: RefCell<HashMap<String, TrackedPod>>,
    pub(super) watch_checker: RefCell<WatchDeliveryChecker>,
}

/// A hollow kubelet's state for one pod.
pub(super) struct TrackedPod {
    pub(super) revision: u64,
    /// Whether the pod keeps running, as opposed to a Job's pod.
    pub(super) is_long_running: bool,
    /// The revision of the last status write. Older events are stale.
    written: u64,
    is_deleted: bool,
    address: u8,
    _watches: JoinSet<()>,
}

impl HollowKubelet {
    /// Starts a hollow node, which stops when the returned `JoinSet` is dropped.
    pub(super) fn start(
        number: usize,
        client: Rc<SimulatedClient>,
        observed: &Rc<RefCell<ObservedPodsAndNodes>>,
        load: NodeLoad,
        has_proxy: bool,
    ) -> (Rc<Self>, JoinSet<()>) {
        let name = objects::node_name(number);
        let observed = Rc::clone(observed);
        let node = Rc::new(Self {
            number,
            name,
            load,
            client,
            observed,
            pods: RefCell::default(),
            watch_checker: RefCell::default(),
        });
        let mut tasks = JoinSet::new();
        if has_proxy {
            for path in ["/api/v1/services?", "/apis/discovery.k8s.io/v1/endpointslices?"] {
                tasks.spawn_local(Reflector::new(&node.client, path).discard_events());
            }
        }
        let running = Rc::clone(&node);
        tasks.spawn_local(async move {
            running.client.write(Method::POST, "/api/v1/nodes", &objects::node(number)).await;
            tokio::join!(running.renew_lease(), running.report_status(), running.watch_pods());
        });
        (node, tasks)
    }

    async fn renew_lease(&self) {
        let node = self
            .client
            .send_with_retry(&Method::GET, &format!("/api/v1/nodes/{}", self.name), Default::default())
            .await;
        let uid = self.client.encoding.object(&node.body).metadata.uid;
        // Spreads renewals over the period, as with nodes that started at different times.
        let mut next =
            Instant::now() + LEASE_RENEW_INTERVAL.mul_f64((self.number * 37 % 1000) as f64 / 1000.0);
        self.client.write(Method::POST, LEASES, &objects::lease(&self.name, &uid, None)).await;
        let mut renewed = Instant::now();
        let mut revision = None;
        loop {
            let started = Instant::now();
            // A kubelet abandons an attempt after the renewal period, regardless of `Retry-After`.
            match timeout(LEASE_RENEW_INTERVAL, self.renew_once(&uid, &mut revision)).await {
                Ok(true) => {
                    let gap =
                        self.client.stats.time_available(std::mem::replace(&mut renewed, Instant::now()));
                    self.client.stats.lease_gap.update(|longest| longest.max(gap));
                    sleep_until(next_renewal(next, renewed)).await;
                    next = Instant::now() + LEASE_RENEW_INTERVAL;
                }
                Ok(false) => self.client.back_off().await,
                Err(_) => self.client.stats.record_lease_timeout(started),
            }
        }
    }

    async fn renew_once(&self, uid: &str, revision: &mut Option<u64>) -> bool {
        let path = format!("{LEASES}/{}", self.name);
        if revision.is_none() {
            let lease = self.client.send_with_retry(&Method::GET, &path, Default::default()).await;
            *revision = Some(self.client.encoding.object(&lease.body).metadata.revision());
        }
        let renewed =
            self.client.write(Method::PUT, &path, &objects::lease(&self.name, uid, *revision)).await;
        *revision = renewed.map(|lease| self.client.encoding.object(&lease).metadata.revision());
        revision.is_some()
    }

    /// Patches the node status when a report is due or the Node is not ready.
    async fn report_status(&self) {
        let mut reflector = Reflector::new(
            &self.client,
            format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}&", self.name),
        );
        let mut due =
            Instant::now() + STATUS_REPORT_INTERVAL.mul_f64((1 + self.number * 37 % 1000) as f64 / 1000.0);
        loop {
            match timeout_at(due, reflector.next()).await {
                Ok(ReflectorEvent::Listed(all, _)) if all.iter().all(PartialObject::is_ready) => continue,
                Ok(ReflectorEvent::Applied(node)) if node.is_ready() => continue,
                _ => due = Instant::now() + STATUS_REPORT_INTERVAL,
            }
            let status = json!({"status": objects::node_status(self.number)});
            self.client.write(Method::PATCH, &format!("/api/v1/nodes/{}/status", self.name), &status).await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn watch_pods(&self) {
        let mut pods = Reflector::new(
            &self.client,
            format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}&", self.name),
        );
        loop {
            match pods.next().await {
                ReflectorEvent::Listed(all, revision) => {
                    self.watch_checker.borrow_mut().record_list(revision);
                    self.pods.borrow_mut().retain(|uid, _| all.iter().any(|pod| pod.metadata.uid == *uid));
                    // A kubelet sends one status update at a time.
                    let limit = (self.load == NodeLoad::Kubelet).then_some(1);
                    futures::stream::iter(&all).for_each_concurrent(limit, |pod| self.sync(pod)).await;
                }
                ReflectorEvent::Applied(pod) => {
                    self.watch_checker.borrow_mut().record_event(pod.metadata.revision());
                    self.sync(&pod).await;
                }
                ReflectorEvent::Deleted(pod) => _ = self.pods.borrow_mut().remove(&pod.metadata.uid),
            }
        }
    }

    async fn sync(&self, pod: &PartialObject) {
        let Some((is_new, address)) = self.track_pod(pod) else { return };
        for request in pod_lifecycle::requests(self.load, pod, is_new) {
            self.send(request, pod, address).await;
        }
    }

    async fn send(&self, request: PodRequest, pod: &PartialObject, address: u8) {
        let uid = &pod.metadata.uid;
        let [.., high, low] = self.number.to_be_bytes();
        let response = request.send(&self.client, pod, &format!("10.{high}.{low}.{address}")).await;

        if let (PodRequest::Status(_), Some(response), None) =
            (request, response, &pod.metadata.deletion_timestamp)
        {
            self.record_write(uid, self.client.encoding.object(&response).metadata.revision());
        }
    }

    fn record_write(&self, uid: &str, revision: u64) {
        self.pods.borrow_mut().get_mut(uid).into_iter().for_each(|tracked| tracked.written = revision);
        self.watch_checker.borrow_mut().written.push(revision);
        self.observed.borrow_mut().watch_checker.written.push(revision);
    }

    /// Tracks a pod. Returns whether its status has never been written, and the last octet of its IP, or `None`
    /// if the node has already acted on a later state.
    fn track_pod(&self, pod: &PartialObject) -> Option<(bool, u8)> {
        let mut pods = self.pods.borrow_mut();
        let address =
            (2..u8::MAX).find(|free| pods.values().all(|tracked| tracked.address != *free)).unwrap_or(1);
        let new = || TrackedPod {
            revision: 0,
            is_long_running: pod.metadata.labels.wave != "job",
            written: 0,
            is_deleted: false,
            address,
            _watches: self.watch_volumes(pod),
        };
        let tracked = pods.entry(pod.metadata.uid.clone()).or_insert_with(new);
        tracked.revision = pod.metadata.revision();
        let is_due = match pod.metadata.deletion_timestamp {
            Some(_) => !std::mem::replace(&mut tracked.is_deleted, true),
            None => tracked.revision >= tracked.written,
        };
        is_due.then_some((tracked.written == 0, tracked.address))
    }

    fn watch_volumes(&self, pod: &PartialObject) -> JoinSet<()> {
        let mut watches = JoinSet::new();
        for volume in &pod.spec.volumes {
            let (plural, name) = match volume.name.split_once('-') {
                Some(("config", name)) => ("configmaps", name),
                Some(("secret", name)) => ("secrets", name),
                _ => continue,
            };
            let path = format!(
                "/api/v1/namespaces/{}/{plural}?fieldSelector=metadata.name%3D{name}&",
                pod.metadata.namespace
            );
            watches.spawn_local(Reflector::new(&self.client, path).discard_events());
        }
        watches
    }
}

/// Returns the time of the next Lease renewal. A kubelet does not make up for one that it has missed in an outage.
fn next_renewal(scheduled: Instant, renewed: Instant) -> Instant {
    if scheduled > renewed { scheduled } else { renewed + LEASE_RENEW_INTERVAL }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_lease_renewal_is_not_repeated_at_once() {
        let early = Instant::now();
        let scheduled = early + Duration::from_secs(1);
        let late = scheduled + Duration::from_secs(1);

        assert_eq!(next_renewal(scheduled, early), scheduled);
        assert_eq!(next_renewal(scheduled, late), late + LEASE_RENEW_INTERVAL);
    }
}
