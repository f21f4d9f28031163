//! Orders the requests of kubelets, which all arrive at once after an outage.
//!
//! Fair queuing does not help here: thousands of equal flows fill every queue, and Lease renewals are then
//! rejected like everything else. So renewals get spare seats, and lists and watches wait outside the queues
//! until their priority level has room.
//!
//! The kubelets also all write at once when the pods of a DaemonSet are bound or deleted faster than their status can
//! be stored. Upstream avoids that with client rate limits and a serial `deletecollection`. Here bindings and
//! deletions run at full speed until the kubelets' requests are queued.

use std::sync::{Arc, Weak};
use std::time::Duration;

use kube_api_http::request::{QueryParams, RequestInfo, Verb};
use kube_api_http::user::User;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::level::PriorityLevel;
use super::plan::CompiledFlowSchema;
use crate::net::turnstile::Turnstile;
use crate::policy::auth::node_identity;

/// The number of Lease renewals that may run in addition to the seats of their priority level. 5,000 nodes
/// send 500 per second, so none is queued while a write takes less than a second.
const SPARE_LEASE_SEATS: usize = 512;
/// The number of occupied spare seats from which lists and watches give way to Lease renewals.
const URGENT_LEASE_RENEWALS: usize = 64;
/// The default FlowSchema of node Leases. Renewals that an administrator classifies otherwise get no spare seats.
const LEASE_SCHEMA: &str = "system-node-high";
/// The default FlowSchema of the kubelets' requests for pods and Events.
pub(super) const KUBELET_SCHEMA: &str = "system-nodes";
/// The number of lists and watches that start per round of the run queue.
const READS_PER_ROUND: usize = 32;
/// The number of queued requests up to which a [`NodeRequest::Read`] enters its priority level at once.
const MAX_BACKLOG_FOR_READS: u32 = 128;
/// The number of lanes of a [`BacklogGate`].
const LANES: usize = 128;
/// The interval at which a waiting request looks at the queues of its priority level.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The minimum interval between two lists of pods. The writes that follow a list arrive only later, so without it
/// all returning nodes would find the priority level idle.
const POD_RESYNC_INTERVAL: Duration = Duration::from_millis(4);
/// The longest time that a watch waits for its turn. The gate for reads passes 48,000 in this time, more than the
/// watches of 5,000 nodes.
const MAX_WATCH_WAIT: Duration = Duration::from_secs(120);

/// The kinds of kubelet requests that are not simply queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeRequest {
    LeaseRenewal,
    /// A list of the node's pods, which may be followed by several writes for each of them.
    PodResync,
    /// A list of another collection.
    Resync,
    /// Any other list or watch.
    Read,
}

impl NodeRequest {
    pub(super) fn classify(user: &User, info: &RequestInfo, query: &str) -> Option<Self> {
        let node = node_identity(user)?;
        let is_own_lease = info.resource == "leases" && info.name == node;
        let resync = if info.resource == "pods" { Self::PodResync } else { Self::Resync };
        match info.verb {
            Verb::Get | Verb::Update if is_own_lease => Some(Self::LeaseRenewal),
            Verb::List if info.name.is_empty() => Some(resync),
            Verb::Watch if info.name.is_empty() && QueryParams::parse(query).flag("sendInitialEvents") => {
                Some(resync)
            }
            Verb::List | Verb::Watch => Some(Self::Read),
            _ => None,
        }
    }
}

/// Whether a request binds or deletes a pod, which its kubelet answers with several writes. Evictions are left
/// out, since no controller sends them in bulk.
pub(crate) fn causes_kubelet_writes(info: &RequestInfo) -> bool {
    let is_pod = info.group.is_empty() && info.resource == "pods";
    is_pod && (info.verb == Verb::Delete || info.subresource == "binding")
}

/// Returns how long a node's request may wait in the [`NodeRequestPacer`] before it is rejected.
///
/// A watch has no request timeout to meet. Rejecting it costs about as much as starting it, and the kubelet retries
/// a second later, so after a restart the rejections would take the time of new connections and their Leases.
pub(super) fn max_pacing_wait(info: &RequestInfo, queue_timeout: Duration) -> Duration {
    if info.verb == Verb::Watch { MAX_WATCH_WAIT } else { queue_timeout }
}

/// Admits the requests of kubelets to their priority levels.
#[derive(Debug)]
pub(super) struct NodeRequestPacer {
    spare_lease_seats: parking_lot::Mutex<Vec<SpareSeat>>,
    pod_resyncs: BacklogGate,
    resyncs: BacklogGate,
    reads: BacklogGate,
    bulk_writes: BacklogGate,
    turnstile: Turnstile,
}

/// A spare seat that was given to a Lease renewal.
#[derive(Debug)]
struct SpareSeat {
    /// The user name of the node.
    holder: String,
    /// A semaphore that only the renewal's permit keeps alive. The request can thus hold its seat in the same way
    /// as the permit of a max-in-flight limit.
    semaphore: Weak<Semaphore>,
}

impl SpareSeat {
    /// Whether the renewal still holds its permit.
    fn is_occupied(&self) -> bool {
        self.semaphore.strong_count() > 0
    }
}

impl NodeRequestPacer {
    pub(super) fn new() -> Self {
        Self {
            spare_lease_seats: parking_lot::Mutex::default(),
            // Under a constant backlog, about 5 lists of pods, 20 other resyncs and 400 other reads still pass per
            // second. Two cores complete the writes of about 10 nodes per second.
            pod_resyncs: BacklogGate::new(GatePolicy {
                has_room: |level| !level.exceeds_nominal_seats(),
                min_interval: POD_RESYNC_INTERVAL,
                max_wait: 100 * POLL_INTERVAL,
            }),
            resyncs: BacklogGate::new(GatePolicy {
                has_room: |level| level.backlog() == 0,
                min_interval: Duration::ZERO,
                max_wait: 20 * POLL_INTERVAL,
            }),
            reads: BacklogGate::new(GatePolicy {
                has_room: |level| level.backlog() <= MAX_BACKLOG_FOR_READS,
                min_interval: Duration::ZERO,
                max_wait: POLL_INTERVAL,
            }),
            // At least 50 pass per second, which is the rate limit of upstream's scheduler.
            bulk_writes: BacklogGate::new(GatePolicy {
                has_room: |level| level.backlog() == 0,
                min_interval: Duration::ZERO,
                max_wait: 10 * POLL_INTERVAL,
            }),
            turnstile: Turnstile::new(READS_PER_ROUND),
        }
    }

    /// Returns a spare seat for a Lease renewal that would otherwise be queued behind other requests. A node gets
    /// one at most, or it could occupy all of them by sending request bodies slowly.
    pub(super) fn spare_lease_seat(
        &self,
        schema: &CompiledFlowSchema,
        user: &str,
    ) -> Option<OwnedSemaphorePermit> {
        if schema.name != LEASE_SCHEMA || schema.level.backlog() == 0 {
            return None;
        }

        let mut seats = self.spare_lease_seats.lock();
        seats.retain(SpareSeat::is_occupied);
        if seats.len() >= SPARE_LEASE_SEATS || seats.iter().any(|seat| seat.holder == user) {
            return None;
        }

        // The semaphore is new, so its permit is always available.
        let semaphore = Arc::new(Semaphore::new(1));
        seats.push(SpareSeat { holder: user.to_owned(), semaphore: Arc::downgrade(&semaphore) });
        semaphore.try_acquire_owned().ok()
    }

    /// Waits until a request of the flow with this hash may enter its priority level.
    pub(super) async fn wait(&self, request: NodeRequest, flow: u64, level: &PriorityLevel) {
        let gate = match request {
            NodeRequest::LeaseRenewal => return,
            // An exempt level has no nominal seats by default, so any request in flight would exceed them.
            NodeRequest::PodResync if level.allocation().is_exempt => &self.resyncs,
            NodeRequest::PodResync => &self.pod_resyncs,
            NodeRequest::Resync => &self.resyncs,
            NodeRequest::Read => &self.reads,
        };
        self.turnstile.pass_deferring(|| self.has_urgent_renewals()).await;
        gate.pass(flow, level).await;
    }

    /// Delays a write of the flow with this hash while requests are queued in the kubelets' priority level.
    pub(super) async fn delay_bulk_write(&self, flow: u64, kubelet_level: &PriorityLevel) {
        self.bulk_writes.pass(flow, kubelet_level).await;
    }

    fn has_urgent_renewals(&self) -> bool {
        let mut seats = self.spare_lease_seats.lock();
        seats.retain(SpareSeat::is_occupied);
        seats.len() >= URGENT_LEASE_RENEWALS
    }
}

/// A queue whose head waits, for a limited time, until its priority level has room.
#[derive(Debug)]
struct BacklogGate {
    /// Flows are hashed to lanes, which take turns, so that one node's many requests do not starve the others.
    lanes: Vec<Mutex<()>>,
    head: Mutex<GateHead>,
    policy: GatePolicy,
}

/// The conditions under which the head of a [`BacklogGate`] passes.
#[derive(Debug, Clone, Copy)]
struct GatePolicy {
    has_room: fn(&PriorityLevel) -> bool,
    /// The least time between two requests.
    min_interval: Duration,
    /// The longest time that the head waits for room.
    max_wait: Duration,
}

#[derive(Debug, Default)]
struct GateHead {
    /// The time before which the head does not pass.
    not_before: Option<Instant>,
    /// The time at which the head passes regardless. A cancelled head leaves it to its successor: in a long queue,
    /// every head is about to time out, and none would last through a wait of its own.
    deadline: Option<Instant>,
}

impl BacklogGate {
    fn new(policy: GatePolicy) -> Self {
        let lanes = std::iter::repeat_with(Mutex::default).take(LANES).collect();
        Self { lanes, head: Mutex::default(), policy }
    }

    async fn pass(&self, flow: u64, level: &PriorityLevel) {
        let GatePolicy { has_room, min_interval, max_wait } = self.policy;
        if min_interval.is_zero() && has_room(level) {
            return;
        }

        // Tokio's mutex is fair, and only one request per lane waits for the head, so the lanes take turns.
        let _lane = self.lanes[(flow % LANES as u64) as usize].lock().await;
        let mut head = self.head.lock().await;
        if let Some(not_before) = head.not_before
            && not_before > Instant::now()
        {
            tokio::time::sleep_until(not_before).await;
        }

        let deadline = *head.deadline.get_or_insert_with(|| Instant::now() + max_wait);
        while !has_room(level) && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        *head = GateHead { not_before: Some(Instant::now() + min_interval), deadline: None };
    }
}
