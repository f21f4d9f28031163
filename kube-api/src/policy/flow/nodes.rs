//! Orders the requests of kubelets, which all arrive at once after an outage.
//!
//! Fair queuing does not help here: thousands of equal flows fill every queue, and Lease renewals are then
//! rejected like everything else. So renewals get spare seats, and lists and watches wait outside the queues
//! until their priority level has room.

use std::sync::Arc;
use std::time::Duration;

use kube_api_http::request::{QueryParams, RequestInfo, Verb};
use kube_api_http::user::User;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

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
    spare_lease_seats: Arc<Semaphore>,
    resyncs: BacklogGate,
    reads: BacklogGate,
    turnstile: Turnstile,
}

impl NodeRequestPacer {
    pub(super) fn new() -> Self {
        Self {
            spare_lease_seats: Arc::new(Semaphore::new(SPARE_LEASE_SEATS)),
            // Under a constant backlog, about 20 resyncs and 400 other reads still pass per second.
            resyncs: BacklogGate { head: Mutex::new(()), max_backlog: 0, max_polls: 20 },
            reads: BacklogGate { head: Mutex::new(()), max_backlog: 128, max_polls: 1 },
            turnstile: Turnstile::new(READS_PER_ROUND),
        }
    }

    /// Returns a spare seat for a Lease renewal that would otherwise be queued behind other requests.
    pub(super) fn spare_lease_seat(&self, schema: &CompiledFlowSchema) -> Option<OwnedSemaphorePermit> {
        if schema.name != LEASE_SCHEMA || schema.level.backlog() == 0 {
            return None;
        }
        Arc::clone(&self.spare_lease_seats).try_acquire_owned().ok()
    }

    /// Waits until a request may enter its priority level.
    pub(super) async fn wait(&self, request: NodeRequest, level: &PriorityLevel) {
        let gate = match request {
            NodeRequest::LeaseRenewal => return,
            NodeRequest::Resync => &self.resyncs,
            NodeRequest::Read => &self.reads,
        };
        self.turnstile.pass().await;
        gate.pass(level).await;
    }
}

/// A FIFO queue whose head waits, for a limited time, until few requests are queued at its priority level.
#[derive(Debug)]
struct BacklogGate {
    head: Mutex<()>,
    max_backlog: u32,
    max_polls: usize,
}

impl BacklogGate {
    async fn pass(&self, level: &PriorityLevel) {
        let has_room = || level.backlog() <= self.max_backlog;
        if has_room() {
            return;
        }
        let _head = self.head.lock().await;
        for _ in 0..self.max_polls {
            if has_room() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
