//! A kubelet that runs nothing. For each pod it requests a token, watches its ConfigMap and Secret, patches the status and sends an
//! Event; it renews its Lease every 10 s and its status every 5 minutes.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::ledger::Trail;
use super::link::Link;
use super::objects::{self, Object};
use super::observer::World;
use super::reflector::{Reflector, Seen};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const RENEWAL: Duration = Duration::from_secs(10);
const REPORT: Duration = Duration::from_secs(300);

pub(super) struct Node {
    number: usize,
    name: String,
    link: Rc<Link>,
    world: Rc<RefCell<World>>,
    /// By uid.
    pub(super) pods: RefCell<HashMap<String, Held>>,
    pub(super) trail: RefCell<Trail>,
}

/// A pod of the node.
pub(super) struct Held {
    pub(super) revision: u64,
    /// Whether it is no Job's.
    pub(super) runs: bool,
    /// Of our last write, before which events are outdated.
    written: u64,
    address: u8,
    _watches: JoinSet<()>,
}

impl Node {
    /// Starts a node, which is lost when the set is dropped.
    pub(super) fn start(
        number: usize,
        link: Rc<Link>,
        world: &Rc<RefCell<World>>,
        has_proxy: bool,
    ) -> (Rc<Self>, JoinSet<()>) {
        let (name, world) = (objects::node_name(number), Rc::clone(world));
        let node =
            Rc::new(Self { number, name, link, world, pods: RefCell::default(), trail: RefCell::default() });
        let mut tasks = JoinSet::new();
        if has_proxy {
            for path in ["/api/v1/services?", "/apis/discovery.k8s.io/v1/endpointslices?"] {
                tasks.spawn_local(Reflector::new(&node.link, path).ignore());
            }
        }
        let running = Rc::clone(&node);
        tasks.spawn_local(async move {
            running.link.write(Method::POST, "/api/v1/nodes", &objects::node(number)).await;
            tokio::join!(running.renew(), running.report(), running.follow_pods());
        });
        (node, tasks)
    }

    async fn renew(&self) {
        let (_, own, _) =
            self.link.insist(&Method::GET, &format!("/api/v1/nodes/{}", self.name), Default::default()).await;
        let uid = read(&own).metadata.uid;
        // Spread over the period, as nodes that were started one by one are.
        let mut next = Instant::now() + RENEWAL.mul_f64((self.number * 37 % 1000) as f64 / 1000.0);
        self.link.write(Method::POST, LEASES, &objects::lease(&self.name, &uid, None)).await;
        let (mut renewed, mut revision) = (Instant::now(), None);
        loop {
            // A kubelet gives up an attempt after the period, whatever Retry-After says.
            match timeout(RENEWAL, self.renew_once(&uid, &mut revision)).await {
                Ok(true) => {
                    let gap = std::mem::replace(&mut renewed, Instant::now()).elapsed();
                    self.link.ledger.lease_gap.update(|longest| longest.max(gap));
                    sleep_until(next).await;
                    next = Instant::now() + RENEWAL;
                }
                Ok(false) => self.link.back_off().await,
                Err(_) => self.link.ledger.calls.borrow_mut().push(RENEWAL),
            }
        }
    }

    async fn renew_once(&self, uid: &str, revision: &mut Option<u64>) -> bool {
        let path = format!("{LEASES}/{}", self.name);
        if revision.is_none() {
            let (_, lease, _) = self.link.insist(&Method::GET, &path, Default::default()).await;
            *revision = Some(read(&lease).metadata.revision());
        }
        let renewed = self.link.write(Method::PUT, &path, &objects::lease(&self.name, uid, *revision)).await;
        *revision = renewed.map(|lease| read(&lease).metadata.revision());
        revision.is_some()
    }

    /// Patches the status when it is due, or when the Node says that it is not ready.
    async fn report(&self) {
        let mut own =
            Reflector::new(&self.link, format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}&", self.name));
        let mut due = Instant::now() + REPORT.mul_f64((1 + self.number * 37 % 1000) as f64 / 1000.0);
        loop {
            match timeout_at(due, own.next()).await {
                Ok(Seen::Listed(all, _)) if all.iter().all(Object::is_ready) => continue,
                Ok(Seen::Applied(node)) if node.is_ready() => continue,
                _ => due = Instant::now() + REPORT,
            }
            let status = json!({"status": objects::node_status(self.number)});
            self.link.write(Method::PATCH, &format!("/api/v1/nodes/{}/status", self.name), &status).await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn follow_pods(&self) {
        let mut pods =
            Reflector::new(&self.link, format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}&", self.name));
        loop {
            match pods.next().await {
                Seen::Listed(all, revision) => {
                    self.trail.borrow_mut().list(revision);
                    self.pods.borrow_mut().retain(|uid, _| all.iter().any(|pod| pod.metadata.uid == *uid));
                    futures::future::join_all(all.iter().map(|pod| self.sync(pod))).await;
                }
                Seen::Applied(pod) => {
                    self.trail.borrow_mut().event(pod.metadata.revision());
                    self.sync(&pod).await;
                }
                Seen::Deleted(pod) => _ = self.pods.borrow_mut().remove(&pod.metadata.uid),
            }
        }
    }

    async fn sync(&self, pod: &Object) {
        let (namespace, uid) = (format!("/api/v1/namespaces/{}", pod.metadata.namespace), &pod.metadata.uid);
        let path = format!("{namespace}/pods/{}", pod.metadata.name);
        let (written, address) = self.hold(pod);
        if pod.metadata.deletion_timestamp.is_some() {
            self.link
                .write(
                    Method::DELETE,
                    &path,
                    &json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}),
                )
                .await;
        } else if !pod.is_ready() && !pod.has_succeeded() && pod.metadata.revision() >= written {
            if written == 0 {
                self.link
                    .write(
                        Method::POST,
                        &format!("{namespace}/serviceaccounts/default/token"),
                        &objects::token_request(pod),
                    )
                    .await;
            }
            let [.., high, low] = self.number.to_be_bytes();
            let status = objects::pod_status(pod, &format!("10.{high}.{low}.{address}"));
            if let Some(answer) = self.link.write(Method::PATCH, &format!("{path}/status"), &status).await {
                self.wrote(uid, read(&answer).metadata.revision());
            }
            if written == 0 {
                self.link.write(Method::POST, &format!("{namespace}/events"), &objects::started(pod)).await;
            }
        }
    }

    fn wrote(&self, uid: &str, revision: u64) {
        self.pods.borrow_mut().get_mut(uid).into_iter().for_each(|held| held.written = revision);
        self.trail.borrow_mut().written.push(revision);
        self.world.borrow_mut().trail.written.push(revision);
    }

    /// Takes note of a pod; answers the revision of our last write and the end of its address.
    fn hold(&self, pod: &Object) -> (u64, u8) {
        let mut pods = self.pods.borrow_mut();
        let address = (2..u8::MAX).find(|free| pods.values().all(|held| held.address != *free)).unwrap_or(1);
        let new = || Held {
            revision: 0,
            runs: pod.metadata.labels.wave != "job",
            written: 0,
            address,
            _watches: self.watch_volumes(pod),
        };
        let held = pods.entry(pod.metadata.uid.clone()).or_insert_with(new);
        held.revision = pod.metadata.revision();
        (held.written, held.address)
    }

    fn watch_volumes(&self, pod: &Object) -> JoinSet<()> {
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
            watches.spawn_local(Reflector::new(&self.link, path).ignore());
        }
        watches
    }
}

fn read(object: &[u8]) -> Object {
    serde_json::from_slice(object).unwrap_or_default()
}
