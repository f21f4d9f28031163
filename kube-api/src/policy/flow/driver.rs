//! Runs API Priority and Fairness (APF) in the server.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use kube_api_http::config::Config;
use kube_api_http::request::{QueryParams, RequestInfo, Verb};
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Result};
use kube_shared_base::next_poll;
use tokio::sync::OwnedSemaphorePermit;

use super::level::{PriorityLevels, SeatRequest};
use super::metrics::{FlowMetricsCollector, RequestKind};
use super::nodes::{KUBELET_SCHEMA, NodeRequest, NodeRequestPacer, max_pacing_wait};
use super::plan::{CompiledFlowConfig, CompiledFlowSchema};
use super::queues::RejectReason;
use super::reconcile::PendingFlowWrite;
use super::request_seats::RequestSeats;
use super::{GROUP, KINDS};
use crate::catalog::ApiStateReader;
use crate::catalog::view::{MaterializedView, WatchedObjects};

/// An effectively unlimited seat count, small enough that sums do not overflow.
const UNLIMITED_SEATS: u32 = u32::MAX / 1024;
/// The interval at which borrowed seats are reallocated.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum time that a request waits in a queue.
const MAX_QUEUE_WAIT: Duration = Duration::from_secs(60);
/// The memory that a list request holds at once, and the memory that one seat stands for, in bytes. Larger
/// lists are encoded while the client reads them.
const MAX_LIST_BYTES: usize = 1_000_000;
const BYTES_PER_SEAT: usize = 100_000;

/// The API Priority and Fairness controller of a server.
#[derive(Debug)]
pub(crate) struct FlowController {
    pub(crate) view: MaterializedView<CompiledFlowConfig>,
    queue_timeout: Duration,
    nodes: NodeRequestPacer,
}

/// A request's permission to run, which is released on drop.
#[derive(Debug)]
pub(crate) enum FlowPermit {
    /// Seats in the request's priority level.
    Seats(Arc<RequestSeats>),
    /// A spare seat, with which a kubelet's Lease renewal skips the queues.
    SpareLeaseSeat(OwnedSemaphorePermit),
}

impl FlowController {
    /// Creates the default FlowSchemas and priority levels, and starts watching both resources.
    pub(crate) async fn start<W: Future<Output = ()>>(
        reader: &ApiStateReader,
        write: impl FnOnce(Vec<PendingFlowWrite>) -> W,
    ) -> Result<Self> {
        let levels = Arc::new(PriorityLevels::new(total_seats(&reader.config)));

        let mut view = watch_config(reader, Arc::clone(&levels)).await?;
        let pending = view.get().pending_writes.clone();
        if !pending.is_empty() {
            write(pending).await;
            // Reload the APF configuration, so that the first request sees the objects that were just written.
            view = watch_config(reader, Arc::clone(&levels)).await?;
        }

        let stop = reader.stop.clone();
        reader
            .tasks
            .spawn("seat rebalancing", async move { stop.run_until_cancelled(rebalance_loop(levels)).await });

        Ok(Self {
            view,
            // A request waits for a quarter of its timeout at most, which leaves it time to run.
            queue_timeout: MAX_QUEUE_WAIT.min(reader.config.request_timeout / 4),
            nodes: NodeRequestPacer::new(),
        })
    }

    /// Registers the APF metrics.
    pub(crate) fn register_metrics(&self, registry: &mut prometheus_client::registry::Registry) {
        registry.register_collector(Box::new(FlowMetricsCollector(self.view.clone())));
    }

    /// Returns the FlowSchema that matches a request.
    pub(crate) fn matching_schema(&self, user: &User, info: &RequestInfo) -> Option<Arc<CompiledFlowSchema>> {
        self.view.get().matching_schema(user, info).cloned()
    }

    /// Delays one of many writes that take no seats, if requests of kubelets are queued. Namespaces take turns.
    pub(crate) async fn yield_to_kubelets(&self, namespace: &str) {
        let config = self.view.get();
        let Some(schema) = config.schemas.iter().find(|schema| schema.name == KUBELET_SCHEMA) else { return };

        let flow = BuildHasherDefault::<DefaultHasher>::new().hash_one(namespace);
        self.nodes.delay_bulk_write(flow, &schema.level).await;
    }

    /// Waits for the seats that a request needs. A Lease renewal may get a spare seat instead.
    ///
    /// # Errors
    /// Fails if the priority level is overloaded and the client should retry later.
    pub(crate) async fn acquire(
        &self,
        schema: &Arc<CompiledFlowSchema>,
        reader: &ApiStateReader,
        user: &User,
        info: &RequestInfo,
        query: &str,
    ) -> Result<FlowPermit> {
        let timeout = self.queue_timeout;
        let flow = schema.flow_hash(user, info);
        if let Some(request) = NodeRequest::classify(user, info, query) {
            if request == NodeRequest::LeaseRenewal
                && let Some(spare) = self.nodes.spare_lease_seat(schema, &user.name)
            {
                return Ok(FlowPermit::SpareLeaseSeat(spare));
            }

            // This wait has its own timeout, or a request would enter the queues with no time left.
            let max_wait = max_pacing_wait(info, timeout);
            if tokio::time::timeout(max_wait, self.nodes.wait(request, flow, &schema.level)).await.is_err() {
                schema.metrics.record_rejection(RejectReason::TimeOut);
                return Err(Error::Overloaded { retry_after: 1 });
            }
        }

        let estimate = estimate_seats(reader, info, query);
        let request = SeatRequest {
            seats: estimate.min(schema.level.allocation().max_request_seats).max(1),
            flow,
            kind: request_kind(&info.verb),
            queue_timeout: timeout,
        };
        let seats = Arc::new(RequestSeats::new(Arc::clone(schema), request));
        seats.acquire().await?;
        Ok(FlowPermit::Seats(seats))
    }
}

/// Returns the server's seats: the sum of its two in-flight limits, where 0 means unlimited.
fn total_seats(config: &Config) -> u32 {
    let total = config.max_requests_inflight.saturating_add(config.max_mutating_requests_inflight);
    match u32::try_from(total) {
        Ok(0) | Err(_) => UNLIMITED_SEATS,
        Ok(total) => total.min(UNLIMITED_SEATS),
    }
}

/// Watches the FlowSchemas and priority levels, and applies each change to `levels`.
async fn watch_config(
    reader: &ApiStateReader,
    levels: Arc<PriorityLevels>,
) -> Result<MaterializedView<CompiledFlowConfig>> {
    let is_served = KINDS.iter().all(|(_, plural)| reader.kind(GROUP, "v1", plural).is_ok());
    reader
        .synced_view(KINDS, move |objects: &WatchedObjects| {
            let mut config = CompiledFlowConfig::new(objects, &levels);
            // If the server does not serve the flow control resources, the default FlowSchemas and priority
            // levels apply without being stored.
            if !is_served {
                config.pending_writes = Vec::new();
            }
            config
        })
        .await
}

fn request_kind(verb: &Verb) -> RequestKind {
    match verb {
        Verb::Get | Verb::List | Verb::Watch => RequestKind::ReadOnly,
        Verb::Http(method) if matches!(method.as_str(), "get" | "head") => RequestKind::ReadOnly,
        _ => RequestKind::Mutating,
    }
}

/// Estimates the seats that a request occupies: one, or more for a large list.
fn estimate_seats(reader: &ApiStateReader, info: &RequestInfo, query: &str) -> u32 {
    let is_list = match info.verb {
        Verb::List => true,
        Verb::Watch => QueryParams::parse(query).flag("sendInitialEvents"),
        _ => false,
    };
    if !is_list || !info.is_resource || !info.name.is_empty() {
        return 1;
    }

    // Only a watch cache tells the size of a collection.
    let kind = reader.kind(&info.group, &info.version, &info.resource);
    let Ok(cache) = kind.and_then(|kind| reader.cache(&kind)) else { return 1 };
    let (objects, total_bytes) = cache.size();
    let average_bytes = total_bytes / objects.max(1);

    let returned = match QueryParams::parse(query).get("limit").map(|limit| limit.parse::<usize>()) {
        Some(Ok(limit)) if limit > 0 => limit.min(objects),
        _ => objects,
    };
    let bytes = average_bytes.saturating_mul(returned).min(MAX_LIST_BYTES);
    u32::try_from(bytes.div_ceil(BYTES_PER_SEAT)).unwrap_or(1)
}

async fn rebalance_loop(levels: Arc<PriorityLevels>) {
    loop {
        tokio::time::sleep_until(next_poll(REBALANCE_INTERVAL)).await;
        levels.rebalance();
    }
}
