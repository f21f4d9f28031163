//! Orders the requests of kubelets, which all arrive at once after an outage.
//!
//! Fair queuing does not help here: thousands of equal flows fill every queue, and Lease renewals are then
//! rejected like everything else. So renewals get spare seats, and lists and watches wait outside the queues
//! until their priority level has room.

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

/// The number of Lease renewals that may run in addition to the seats of their priority level.
const SPARE_LEASE_SEATS: usize = 64;
/// The default FlowSchema of node Leases. Renewals that an administrator classifies otherwise get no spare seats.
const LEASE_SCHEMA: &str = "system-node-high";
/// The number of lists and watches that start per round of the run queue.
const READS_PER_ROUND: usize = 32;
/// The number of lanes of a [`BacklogGate`].
const LANES: usize = 128;
/// The interval at which a waiting request looks at the queues of its priority level.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The kinds of kubelet requests that are not simply queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeRequest {
    LeaseRenewal,
    /// A list of a collection, such as the node's pods, which is followed by a write for each of them.
    Resync,
    /// Any other list or watch.
    Read,
}

impl NodeRequest {
    pub(super) fn classify(user: &User, info: &RequestInfo, query: &str) -> Option<Self> {
        let node = node_identity(user)?;
        let is_own_lease = info.resource == "leases" && info.name == node;
        let streams_list = || QueryParams::parse(query).flag("sendInitialEvents");
        match info.verb {
            Verb::Get | Verb::Update if is_own_lease => Some(Self::LeaseRenewal),
            Verb::List if info.name.is_empty() => Some(Self::Resync),
            Verb::Watch if info.name.is_empty() && streams_list() => Some(Self::Resync),
            Verb::List | Verb::Watch => Some(Self::Read),
            _ => None,
        }
    }
}

/// Admits the requests of kubelets to their priority levels.
#[derive(Debug)]
pub(super) struct NodeRequestPacer {
    /// The users that hold a spare seat. Each seat is a semaphore that lives as long as its only permit.
    spare_lease_seats: parking_lot::Mutex<Vec<(String, Weak<Semaphore>)>>,
    resyncs: BacklogGate,
    reads: BacklogGate,
    turnstile: Turnstile,
}

impl NodeRequestPacer {
    pub(super) fn new() -> Self {
        Self {
            spare_lease_seats: parking_lot::Mutex::default(),
            // Under a constant backlog, about 20 resyncs and 400 other reads still pass per second.
            resyncs: BacklogGate::new(0, 20 * POLL_INTERVAL),
            reads: BacklogGate::new(128, POLL_INTERVAL),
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
        seats.retain(|(_, seat)| seat.strong_count() > 0);
        if seats.len() >= SPARE_LEASE_SEATS || seats.iter().any(|(holder, _)| holder == user) {
            return None;
        }
        let seat = Arc::new(Semaphore::new(1));
        seats.push((user.to_owned(), Arc::downgrade(&seat)));
        seat.try_acquire_owned().ok()
    }

    /// Waits until a request of the flow with this hash may enter its priority level.
    pub(super) async fn wait(&self, request: NodeRequest, flow: u64, level: &PriorityLevel) {
        let gate = match request {
            NodeRequest::LeaseRenewal => return,
            NodeRequest::Resync => &self.resyncs,
            NodeRequest::Read => &self.reads,
        };
        self.turnstile.pass().await;
        gate.pass(flow, level).await;
    }
}

/// A queue whose head waits, for a limited time, until few requests are queued at its priority level.
#[derive(Debug)]
struct BacklogGate {
    /// Flows are hashed to lanes, which take turns, so that one node's many requests do not starve the others.
    lanes: Vec<Mutex<()>>,
    /// The time at which the head passes regardless. A cancelled head leaves it to its successor: in a long queue,
    /// every head is about to time out, and none would last through a wait of its own.
    head: Mutex<Option<Instant>>,
    max_backlog: u32,
    max_wait: Duration,
}

impl BacklogGate {
    fn new(max_backlog: u32, max_wait: Duration) -> Self {
        let lanes = std::iter::repeat_with(Mutex::default).take(LANES).collect();
        Self { lanes, head: Mutex::default(), max_backlog, max_wait }
    }

    async fn pass(&self, flow: u64, level: &PriorityLevel) {
        let has_room = || level.backlog() <= self.max_backlog;
        if has_room() {
            return;
        }
        let _lane = self.lanes[(flow % LANES as u64) as usize].lock().await;
        let mut head = self.head.lock().await;
        let deadline = *head.get_or_insert_with(|| Instant::now() + self.max_wait);
        while !has_room() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        *head = None;
    }
}
