//! Priority levels and their seats.

use std::collections::BTreeMap;
use std::convert::Infallible;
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
use super::metrics::FlowSchemaMetrics;
use super::plan::{CompiledFlowSchema, uid_header};
use super::queues::{ExecutingRequest, QueueDecision, QueueSet, QueueSetLimits};
use super::retry::RetryAfterTracker;
use super::seat::{QueueGuard, SeatGuard};

/// The cap on queues per priority level. More would cost memory without isolating flows any better.
const MAX_QUEUES: u64 = 4096;
/// The seat limit for one request: as an absolute number, and as a percentage of the level's seats.
const MAX_REQUEST_SEATS: (u32, u32) = (10, 15);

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
    /// `[queues, handSize, queueLengthLimit]`.
    queuing: [usize; 3],
}

impl PriorityLevelSpec {
    pub(super) fn parse(level: &Value) -> Result<Self, Infallible> {
        let is_exempt = text(level, "/spec/type") == "Exempt";
        let limited = &level["spec"][if is_exempt { "exempt" } else { "limited" }];
        let number = |value: &Value| value.as_u64().map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        let of = |key: &str| number(&limited[key]);
        let queuing = &limited["limitResponse"]["queuing"];
        let queuing = ["queues", "handSize", "queueLengthLimit"].map(|key| {
            usize::try_from(queuing[key].as_u64().unwrap_or_default().min(MAX_QUEUES)).unwrap_or_default()
        });
        Ok(Self {
            name: meta(level, "name").to_owned(),
            uid: uid_header(level),
            is_exempt,
            shares: of("nominalConcurrencyShares").unwrap_or(if is_exempt { 0 } else { 30 }),
            lendable_percent: of("lendablePercent").unwrap_or_default().min(100),
            borrowing_limit_percent: of("borrowingLimitPercent"),
            queuing,
        })
    }
}

/// All priority levels, which share the server's seats.
#[derive(Debug)]
pub(super) struct PriorityLevels {
    total: u32,
    levels: Mutex<Vec<Arc<PriorityLevel>>>,
}

impl PriorityLevels {
    pub(super) fn new(total: u32) -> Self {
        Self { total, levels: Mutex::default() }
    }

    /// Applies the PriorityLevelConfiguration specs. A deleted priority level keeps its seats until its
    /// queues have drained.
    pub(super) fn apply_specs(
        &self,
        specs: Vec<PriorityLevelSpec>,
    ) -> Vec<(Arc<PriorityLevel>, HeaderValue)> {
        let total_shares = specs.iter().map(|spec| u64::from(spec.shares)).sum();
        let mut current = self.levels.lock();
        let settle = |spec: PriorityLevelSpec| {
            let same = current.iter().find(|level| level.name == spec.name).cloned();
            let level = same.unwrap_or_else(|| Arc::new(PriorityLevel::new(&spec)));
            level.configure(&spec, nominal_seats(self.total, spec.shares, total_shares), self.total);
            (level, spec.uid)
        };
        let levels: Vec<_> = specs.into_iter().map(settle).collect();
        *current = levels.iter().map(|(level, _)| Arc::clone(level)).collect();
        drop(current);
        self.rebalance();
        levels
    }

    /// Lends the unused seats of idle levels to busy levels.
    pub(super) fn rebalance(&self) {
        let (levels, now) = (self.levels.lock().clone(), Instant::now());
        let claims = levels.iter().map(|level| (level, level.claim(now)));
        let (exempt, limited): (Vec<_>, Vec<_>) = claims.partition(|(level, _)| level.allocation().is_exempt);
        let seats: u32 = levels.iter().map(|level| level.allocation().nominal).sum();
        let used: f64 = exempt.iter().map(|(_, claim)| claim.demand.max.max(claim.lower.into())).sum();
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a number of places")]
        let left = seats.saturating_sub(used as u32);
        let claims: Vec<PriorityLevelSeatDemand> = limited.iter().map(|(_, claim)| *claim).collect();
        for ((level, claim), seats) in limited.into_iter().zip(borrow::allocate_seats(left, &claims)) {
            level.set_seats(seats.max(claim.nominal.min(1)), now);
        }
    }
}

/// A priority level's seat limits, current allocation and demand.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SeatAllocation {
    pub(super) is_exempt: bool,
    pub(super) nominal: u32,
    pub(super) lower: u32,
    pub(super) upper: u32,
    pub(super) current: u32,
    pub(super) smoothed: f64,
    pub(super) demand: SeatDemandStats,
    /// The maximum number of seats for one request.
    pub(super) max_request_seats: u32,
}

/// The handle that wakes a queued request with its seats.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    schema: Arc<CompiledFlowSchema>,
    is_mutating: bool,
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
        let borrowing = spec.borrowing_limit_percent.map_or(total, |part| percent_of(nominal, part));
        let [queues, hand, length] = spec.queuing;
        let part = match u32::try_from(hand) {
            Ok(hand) if hand > 0 => percent_of(nominal, MAX_REQUEST_SEATS.1).min(nominal / hand),
            _ => MAX_REQUEST_SEATS.0,
        };
        let current = {
            let mut allocation = self.allocation.lock();
            allocation.is_exempt = spec.is_exempt;
            allocation.nominal = nominal;
            allocation.lower = nominal - percent_of(nominal, spec.lendable_percent);
            allocation.upper = nominal.saturating_add(borrowing);
            allocation.max_request_seats = part.clamp(1, MAX_REQUEST_SEATS.0);
            allocation.current
        };
        let seats = (!spec.is_exempt).then_some(current);
        self.queues.lock().set_limits(
            QueueSetLimits { seats, queues, hand_size: hand, queue_length_limit: length },
            Instant::now(),
        );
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

    fn claim(&self, now: Instant) -> PriorityLevelSeatDemand {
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
        let mut counts = self.schema_metrics.lock();
        counts.retain(|_, counts| Arc::strong_count(counts) > 1);
        Arc::clone(counts.entry(schema.to_owned()).or_default())
    }

    /// Acquires seats for a request, queuing it if none are free. The error is the `Retry-After` value in seconds.
    pub(super) async fn acquire(
        &self,
        schema: &Arc<CompiledFlowSchema>,
        (seats, flow): (u32, u64),
        is_mutating: bool,
        timeout: Duration,
    ) -> Result<SeatGuard, u32> {
        let (waiting, receiver) = {
            let mut queues = self.queues.lock();
            match queues.arrive(seats, flow, Instant::now()) {
                QueueDecision::Serve(ticket) => {
                    return Ok(SeatGuard::new(Arc::clone(schema), ticket, is_mutating));
                }
                QueueDecision::Refuse(reason) => {
                    drop(queues);
                    return Err(self.reject(schema, reason));
                }
                QueueDecision::Wait(queue) => {
                    let (sender, receiver) = oneshot::channel();
                    let wake = QueuedRequest { schema: Arc::clone(schema), is_mutating, sender };
                    let id = queues.enqueue(queue, seats, wake);
                    (QueueGuard::new(schema, (queue, id), is_mutating), receiver)
                }
            }
        };
        self.dispatch();
        let seat = tokio::time::timeout(timeout, receiver).await;
        waiting.finish(seat.is_ok());
        match seat {
            Ok(Ok(seat)) => Ok(seat),
            _ => Err(self.reject(schema, "time-out")),
        }
    }

    fn reject(&self, schema: &CompiledFlowSchema, reason: &'static str) -> u32 {
        schema.metrics.rejected(reason);
        self.retry.lock().record_rejection(self.created_at.elapsed().as_secs())
    }

    /// Removes a request that stopped waiting from its queue.
    pub(super) fn cancel(&self, (queue, id): (usize, u64)) {
        // Drop the cancelled request after releasing the queue lock, because the request holds a reference to
        // its FlowSchema.
        let left = self.queues.lock().cancel(queue, id, Instant::now());
        if left.is_some() {
            self.dispatch();
        }
    }

    /// Releases the seats of a finished request.
    pub(super) fn finish(&self, ticket: ExecutingRequest) {
        self.queues.lock().finish(ticket, Instant::now());
        self.dispatch();
    }

    /// Dispatches queued requests while seats are free. A cancelled request releases its seats again.
    fn dispatch(&self) {
        loop {
            let next = self.queues.lock().dispatch_next();
            let Some((QueuedRequest { schema, is_mutating, sender }, ticket)) = next else { return };
            drop(sender.send(SeatGuard::new(schema, ticket, is_mutating)));
        }
    }
}
