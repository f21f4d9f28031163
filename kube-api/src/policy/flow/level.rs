//! Priority levels and their seats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use kube_api_schema::object::{meta, text};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::borrow::{self, PriorityLevelSeatDemand, nominal_seats, percent_of, smooth};
use super::demand::SeatDemandStats;
use super::metrics::{FlowSchemaMetrics, RequestKind};
use super::plan::{CompiledFlowSchema, uid_header};
use super::queues::{ExecutingRequest, QueueDecision, QueueSet, QueueSetLimits, RejectReason};
use super::retry::RetryAfterTracker;
use super::seat::{QueueGuard, SeatGuard};

/// The cap on each field of a priority level's `queuing`: `queues`, `handSize` and `queueLengthLimit`. More queues
/// would cost memory without isolating flows any better.
const MAX_QUEUING_PARAMETER: u64 = 4096;
/// The seat limit for one request: as an absolute number, and as a percentage of the level's seats.
const MAX_REQUEST_SEATS: u32 = 10;
const MAX_REQUEST_SEATS_PERCENT: u32 = 15;
/// The default `nominalConcurrencyShares` of a level that is not exempt.
const DEFAULT_SHARES: u32 = 30;

/// The parsed spec of a `PriorityLevelConfiguration`.
#[derive(Debug)]
pub(super) struct PriorityLevelSpec {
    name: String,
    uid: HeaderValue,
    is_exempt: bool,
    shares: u32,
    /// The percentage of seats that may be lent.
    lendable_percent: u32,
    borrowing_limit_percent: Option<u32>,
    /// The number of queues, which is 0 if the level does not queue.
    queues: usize,
    hand_size: usize,
    queue_length_limit: usize,
}

impl PriorityLevelSpec {
    pub(super) fn parse(level: &Value) -> Self {
        let is_exempt = text(level, "/spec/type") == "Exempt";
        let limits = if is_exempt { &level["spec"]["exempt"] } else { &level["spec"]["limited"] };
        let queuing = &limits["limitResponse"]["queuing"];
        let default_shares = if is_exempt { 0 } else { DEFAULT_SHARES };

        Self {
            name: meta(level, "name").to_owned(),
            uid: uid_header(level),
            is_exempt,
            shares: saturating_u32(&limits["nominalConcurrencyShares"]).unwrap_or(default_shares),
            lendable_percent: saturating_u32(&limits["lendablePercent"]).unwrap_or_default().min(100),
            borrowing_limit_percent: saturating_u32(&limits["borrowingLimitPercent"]),
            queues: queuing_parameter(&queuing["queues"]),
            hand_size: queuing_parameter(&queuing["handSize"]),
            queue_length_limit: queuing_parameter(&queuing["queueLengthLimit"]),
        }
    }

    /// Returns the most seats that one request may occupy in a level with these nominal seats.
    fn max_request_seats(&self, nominal: u32) -> u32 {
        let limit = match u32::try_from(self.hand_size) {
            Ok(0) | Err(_) => MAX_REQUEST_SEATS,
            // One request from each queue of a flow's hand must fit into the level together.
            Ok(hand_size) => percent_of(nominal, MAX_REQUEST_SEATS_PERCENT).min(nominal / hand_size),
        };
        limit.clamp(1, MAX_REQUEST_SEATS)
    }
}

fn saturating_u32(value: &Value) -> Option<u32> {
    value.as_u64().map(|number| u32::try_from(number).unwrap_or(u32::MAX))
}

/// Reads a field of `queuing`, which is 0 if it is absent and at most [`MAX_QUEUING_PARAMETER`].
fn queuing_parameter(value: &Value) -> usize {
    usize::try_from(value.as_u64().unwrap_or_default().min(MAX_QUEUING_PARAMETER)).unwrap_or_default()
}

/// All priority levels, which share the server's seats.
#[derive(Debug)]
pub(super) struct PriorityLevels {
    total: u32,
    levels: Mutex<Vec<Arc<PriorityLevel>>>,
}

/// A priority level, and the UID of the object that configures it.
#[derive(Debug)]
pub(super) struct ConfiguredLevel {
    pub(super) level: Arc<PriorityLevel>,
    pub(super) uid: HeaderValue,
}

impl PriorityLevels {
    pub(super) fn new(total: u32) -> Self {
        Self { total, levels: Mutex::default() }
    }

    /// Applies the PriorityLevelConfiguration specs. A deleted priority level keeps its seats until its queues have
    /// drained.
    pub(super) fn apply_specs(&self, specs: Vec<PriorityLevelSpec>) -> Vec<ConfiguredLevel> {
        let total_shares = specs.iter().map(|spec| u64::from(spec.shares)).sum();

        let mut current = self.levels.lock();
        let mut configured = Vec::with_capacity(specs.len());
        for spec in specs {
            // An existing level is reconfigured in place, so that it keeps its queued and executing requests.
            let level = match current.iter().find(|level| level.name == spec.name) {
                Some(existing) => Arc::clone(existing),
                None => Arc::new(PriorityLevel::new(&spec)),
            };
            level.configure(&spec, nominal_seats(self.total, spec.shares, total_shares), self.total);
            configured.push(ConfiguredLevel { level, uid: spec.uid });
        }
        *current = configured.iter().map(|entry| Arc::clone(&entry.level)).collect();
        drop(current);

        // A new level has no seats until it is allocated some.
        self.rebalance();
        configured
    }

    /// Lends the unused seats of idle levels to busy levels.
    pub(super) fn rebalance(&self) {
        let levels = self.levels.lock().clone();
        let now = Instant::now();

        // Exempt levels cannot be limited, so the others share what those leave.
        let mut exempt_seats: f64 = 0.0;
        let mut limited = Vec::new();
        let mut demands = Vec::new();
        for level in &levels {
            let demand = level.take_demand(now);
            if level.allocation().is_exempt {
                exempt_seats += demand.demand.max.max(demand.lower.into());
            } else {
                limited.push(level);
                demands.push(demand);
            }
        }

        let total: u32 = levels.iter().map(|level| level.allocation().nominal).sum();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a whole number of seats"
        )]
        let available = total.saturating_sub(exempt_seats as u32);
        let allocated = borrow::allocate_seats(available, &demands);

        for (index, level) in limited.into_iter().enumerate() {
            // A level with nominal seats never lends its last one.
            let min_seats = demands[index].nominal.min(1);
            level.set_seats(allocated[index].max(min_seats), now);
        }
    }
}

/// A priority level's seat limits, current allocation and demand.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SeatAllocation {
    pub(super) is_exempt: bool,
    /// The level's share of the server's seats.
    pub(super) nominal: u32,
    /// The seats that the level never lends.
    pub(super) lower: u32,
    /// The nominal seats plus the borrowing limit.
    pub(super) upper: u32,
    /// The seats that the last rebalancing gave the level.
    pub(super) current: u32,
    /// The smoothed seat demand, in which old peaks have decayed.
    pub(super) smoothed: f64,
    /// The demand during the last adjustment period.
    pub(super) demand: SeatDemandStats,
    /// The maximum number of seats for one request.
    pub(super) max_request_seats: u32,
}

/// The seats that a request asks of its priority level.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeatRequest {
    pub(super) seats: u32,
    /// The hash of the request's flow, which selects its queues.
    pub(super) flow: u64,
    pub(super) kind: RequestKind,
    pub(super) queue_timeout: Duration,
}

/// The error for a request that gets no seats, because its priority level is overloaded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rejected {
    /// The `Retry-After` value for the client.
    pub(super) retry_after_secs: u32,
}

/// The handle that wakes a queued request with its seats.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    schema: Arc<CompiledFlowSchema>,
    kind: RequestKind,
    sender: oneshot::Sender<SeatGuard>,
}

/// An APF priority level.
#[derive(Debug)]
pub(super) struct PriorityLevel {
    pub(super) name: String,
    queues: Mutex<QueueSet<QueuedRequest>>,
    allocation: Mutex<SeatAllocation>,
    retry: Mutex<RetryAfterTracker>,
    created_at: Instant,
    /// Metrics by FlowSchema name.
    schema_metrics: Mutex<BTreeMap<String, Arc<FlowSchemaMetrics>>>,
}

impl PriorityLevel {
    fn new(spec: &PriorityLevelSpec) -> Self {
        let now = Instant::now();
        let limits = QueueSetLimits { seats: Some(0), queues: 0, hand_size: 0, queue_length_limit: 0 };
        Self {
            name: spec.name.clone(),
            queues: Mutex::new(QueueSet::new(limits, now)),
            allocation: Mutex::default(),
            retry: Mutex::default(),
            created_at: now,
            schema_metrics: Mutex::default(),
        }
    }

    fn configure(&self, spec: &PriorityLevelSpec, nominal: u32, total: u32) {
        // Without a borrowing limit, a level may borrow all of the server's seats.
        let borrowable = spec.borrowing_limit_percent.map_or(total, |percent| percent_of(nominal, percent));
        let current = {
            let mut allocation = self.allocation.lock();
            allocation.is_exempt = spec.is_exempt;
            allocation.nominal = nominal;
            allocation.lower = nominal - percent_of(nominal, spec.lendable_percent);
            allocation.upper = nominal.saturating_add(borrowable);
            allocation.max_request_seats = spec.max_request_seats(nominal);
            allocation.current
        };

        let limits = QueueSetLimits {
            seats: if spec.is_exempt { None } else { Some(current) },
            queues: spec.queues,
            hand_size: spec.hand_size,
            queue_length_limit: spec.queue_length_limit,
        };
        self.queues.lock().set_limits(limits, Instant::now());
    }

    pub(super) fn allocation(&self) -> SeatAllocation {
        *self.allocation.lock()
    }

    /// Returns the number of queued requests.
    pub(super) fn backlog(&self) -> u32 {
        self.queues.lock().waiting
    }

    /// Whether requests are queued, or run on borrowed seats.
    pub(super) fn exceeds_nominal_seats(&self) -> bool {
        let nominal = self.allocation().nominal;
        let queues = self.queues.lock();
        queues.waiting > 0 || queues.seats > nominal
    }

    /// Ends the current adjustment period, and returns the level's demand during it.
    fn take_demand(&self, now: Instant) -> PriorityLevelSeatDemand {
        let demand = self.queues.lock().demand.take(now);
        let mut allocation = self.allocation.lock();
        allocation.smoothed = smooth(allocation.smoothed, demand);
        allocation.demand = demand;
        let SeatAllocation { nominal, lower, upper, smoothed, .. } = *allocation;
        PriorityLevelSeatDemand { nominal, lower, upper, demand, smoothed }
    }

    fn set_seats(&self, seats: u32, now: Instant) {
        self.allocation.lock().current = seats;
        {
            let mut queues = self.queues.lock();
            let limits = queues.limits();
            queues.set_limits(QueueSetLimits { seats: Some(seats), ..limits }, now);
        }
        self.dispatch();
    }

    /// Returns a FlowSchema's metrics at this level, and drops those of deleted FlowSchemas.
    pub(super) fn schema_metrics(&self, schema: &str) -> Arc<FlowSchemaMetrics> {
        let mut by_schema = self.schema_metrics.lock();
        by_schema.retain(|_, metrics| Arc::strong_count(metrics) > 1);
        Arc::clone(by_schema.entry(schema.to_owned()).or_default())
    }

    /// Acquires seats for a request, queuing it if none are free.
    pub(super) async fn acquire(
        &self,
        schema: &Arc<CompiledFlowSchema>,
        request: SeatRequest,
    ) -> Result<SeatGuard, Rejected> {
        let SeatRequest { seats, flow, kind, queue_timeout } = request;
        let (waiting, receiver) = {
            let mut queues = self.queues.lock();
            match queues.arrive(seats, flow, Instant::now()) {
                QueueDecision::Serve(ticket) => {
                    return Ok(SeatGuard::new(Arc::clone(schema), ticket, kind));
                }
                QueueDecision::Refuse(reason) => {
                    drop(queues);
                    return Err(self.reject(schema, reason));
                }
                QueueDecision::Wait(queue) => {
                    let (sender, receiver) = oneshot::channel();
                    let wake = QueuedRequest { schema: Arc::clone(schema), kind, sender };
                    let id = queues.enqueue(queue, seats, wake);
                    (QueueGuard::new(schema, queue, id, kind), receiver)
                }
            }
        };

        // Seats may be free although others wait, and this request may be the next by fair queuing.
        self.dispatch();

        let seat = tokio::time::timeout(queue_timeout, receiver).await;
        waiting.finish(seat.is_ok());
        match seat {
            Ok(Ok(seat)) => Ok(seat),
            _ => Err(self.reject(schema, RejectReason::TimeOut)),
        }
    }

    /// Records a rejection in the metrics and in the level's adaptive `Retry-After` value.
    fn reject(&self, schema: &CompiledFlowSchema, reason: RejectReason) -> Rejected {
        schema.metrics.record_rejection(reason);
        let retry_after_secs = self.retry.lock().record_rejection(self.created_at.elapsed().as_secs());
        Rejected { retry_after_secs }
    }

    /// Removes a request that stopped waiting from its queue.
    pub(super) fn cancel(&self, queue: usize, id: u64) {
        // Drop the cancelled request after releasing the queue lock, because the request holds a reference to
        // its FlowSchema.
        let cancelled = self.queues.lock().cancel(queue, id, Instant::now());
        if cancelled.is_some() {
            self.dispatch();
        }
    }

    /// Releases the seats of a finished request.
    pub(super) fn finish(&self, ticket: ExecutingRequest) {
        self.queues.lock().finish(ticket, Instant::now());
        self.dispatch();
    }

    /// Dispatches queued requests while seats are free.
    fn dispatch(&self) {
        loop {
            let next = self.queues.lock().dispatch_next();
            let Some((QueuedRequest { schema, kind, sender }, ticket)) = next else { return };

            // If the request has been cancelled, the guard comes back, and dropping it releases the seats. That
            // takes the queue lock, so the lock must not be held here.
            drop(sender.send(SeatGuard::new(schema, ticket, kind)));
        }
    }
}
