//! Fair queuing for one priority level, as a pure state machine driven by timestamped events.
//!
//! Each queue has a virtual clock that advances with the work it dispatches, and the queue with the earliest
//! virtual finish time goes next. An idle queue restarts at the current virtual time, so it accumulates no
//! credit.

mod deal;

use std::collections::VecDeque;

use tokio::time::Instant;

use super::demand::SeatDemandIntegrator;
use deal::deal;

/// The estimated service time of a request, in seconds, used until the actual time is known.
const ESTIMATED_SERVICE_SECS: f64 = 0.003;

/// The concurrency limit and queuing configuration of a priority level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct QueueSetLimits {
    /// The number of seats. `None` means unlimited.
    pub(super) seats: Option<u32>,
    /// The number of queues. 0 disables queuing.
    pub(super) queues: usize,
    /// The number of queues that one flow may use.
    pub(super) hand_size: usize,
    /// The maximum number of requests per queue.
    pub(super) queue_length_limit: usize,
}

/// The fair queues of one priority level. `T` is the handle that wakes a queued request.
#[derive(Debug)]
pub(super) struct QueueSet<T> {
    limits: QueueSetLimits,
    queues: Vec<FairQueue<T>>,
    /// The number of executing requests, and the seats that they occupy.
    pub(super) running: u32,
    pub(super) seats: u32,
    /// The number of queued requests, and the seats that they need.
    pub(super) waiting: u32,
    waiting_seats: u32,
    /// The number of queues with queued or executing requests.
    active_queues: u32,
    /// The virtual time: the work offered to each active queue since the start, in seat-seconds.
    virtual_time: f64,
    now: Instant,
    /// The index of the queue that dispatched a request last.
    last_served: usize,
    /// The number of requests that were assigned a queue, which breaks ties within a hand.
    arrivals: usize,
    /// The ID of the next request that is queued.
    next_id: u64,
    pub(super) demand: SeatDemandIntegrator,
}

#[derive(Debug)]
struct FairQueue<T> {
    waiting: VecDeque<WaitingRequest<T>>,
    running: u32,
    /// The virtual start time of the queue's next request.
    virtual_start: f64,
}

#[derive(Debug)]
struct WaitingRequest<T> {
    id: u64,
    seats: u32,
    /// The virtual time at which the request was queued.
    arrival: f64,
    wake: T,
}

/// The record of an executing request, needed to release its seats.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ExecutingRequest {
    /// The index of the queue that is charged for the work, or `None` if the priority level does not queue.
    queue: Option<usize>,
    pub(super) seats: u32,
    started_at: Instant,
}

/// The decision for an arriving request.
#[derive(Debug, PartialEq)]
pub(super) enum QueueDecision {
    Serve(ExecutingRequest),
    /// The request must wait in the queue with this index.
    Wait(usize),
    Refuse(RejectReason),
}

/// The reason why a request gets no seats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RejectReason {
    /// No seats are free, and the priority level does not queue.
    ConcurrencyLimit,
    QueueFull,
    TimeOut,
}

impl RejectReason {
    pub(super) const ALL: [Self; 3] = [Self::ConcurrencyLimit, Self::QueueFull, Self::TimeOut];

    /// Returns the value of the `reason` metric label.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::ConcurrencyLimit => "concurrency-limit",
            Self::QueueFull => "queue-full",
            Self::TimeOut => "time-out",
        }
    }
}

impl<T> FairQueue<T> {
    fn new() -> Self {
        Self { waiting: VecDeque::new(), running: 0, virtual_start: 0.0 }
    }

    /// Returns the seats that the queued requests need.
    fn waiting_seats(&self) -> u64 {
        self.waiting.iter().map(|waiter| u64::from(waiter.seats)).sum()
    }

    fn is_active(&self) -> bool {
        self.running > 0 || !self.waiting.is_empty()
    }

    /// Ensures that the queue's virtual start time is not before the arrival of its oldest waiting request.
    fn clamp_virtual_start(&mut self) {
        if let Some(first) = self.waiting.front() {
            self.virtual_start = self.virtual_start.max(first.arrival);
        }
    }
}

impl<T> QueueSet<T> {
    pub(super) fn new(limits: QueueSetLimits, now: Instant) -> Self {
        let mut queues = Self {
            limits,
            queues: Vec::new(),
            running: 0,
            seats: 0,
            waiting: 0,
            waiting_seats: 0,
            active_queues: 0,
            virtual_time: 0.0,
            now,
            last_served: 0,
            arrivals: 0,
            next_id: 0,
            demand: SeatDemandIntegrator::new(now),
        };
        queues.grow();
        queues
    }

    /// Adds the missing queues. None is ever removed, because requests refer to their queues by index.
    fn grow(&mut self) {
        if self.queues.len() < self.limits.queues {
            self.queues.resize_with(self.limits.queues, FairQueue::new);
        }
    }

    pub(super) fn limits(&self) -> QueueSetLimits {
        self.limits
    }

    /// Changes the limits. Requests in removed queues are still served. Call [`QueueSet::dispatch_next`]
    /// afterwards.
    pub(super) fn set_limits(&mut self, limits: QueueSetLimits, now: Instant) {
        self.advance(now);
        self.limits = limits;
        self.grow();
    }

    /// Advances the virtual time to `now`.
    fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.now).as_secs_f64();
        self.now = self.now.max(now);
        if self.active_queues > 0 {
            let demand = self.seats + self.waiting_seats;
            let allocated = self.limits.seats.map_or(demand, |limit| limit.min(demand));
            self.virtual_time += elapsed * f64::from(allocated) / f64::from(self.active_queues);
        }
    }

    /// Whether `seats` seats are free. A request that needs more seats than the concurrency limit may only
    /// run alone.
    fn fits(&self, seats: u32) -> bool {
        match self.limits.seats {
            None => true,
            Some(limit) if seats > limit => limit > 0 && self.running == 0,
            Some(limit) => self.seats + seats <= limit,
        }
    }

    /// Whether all seats are occupied.
    fn is_saturated(&self) -> bool {
        self.limits.seats.is_some_and(|limit| self.seats >= limit)
    }

    /// Admits, queues or rejects a request that needs `seats` seats. `flow` is its flow hash.
    pub(super) fn arrive(&mut self, seats: u32, flow: u64, now: Instant) -> QueueDecision {
        self.advance(now);
        if self.limits.seats.is_none() || self.limits.queues == 0 {
            if !self.fits(seats) {
                return QueueDecision::Refuse(RejectReason::ConcurrencyLimit);
            }
            return QueueDecision::Serve(self.serve(None, seats));
        }

        // A request that is served at once still belongs to a queue, which is charged for its work.
        let queue = self.choose_queue(flow);
        if self.waiting == 0 && self.fits(seats) {
            return QueueDecision::Serve(self.serve(Some(queue), seats));
        }

        let length = self.queues.get(queue).map_or(0, |queue| queue.waiting.len());
        if length >= self.limits.queue_length_limit && self.is_saturated() {
            return QueueDecision::Refuse(RejectReason::QueueFull);
        }
        QueueDecision::Wait(queue)
    }

    /// Picks the queue with the least queued work from the flow's hand, breaking ties round-robin.
    fn choose_queue(&mut self, flow: u64) -> usize {
        let hand = deal(flow, self.limits.queues, self.limits.hand_size);
        let candidates = hand.queues();
        let turn = self.arrivals.checked_rem(candidates.len()).unwrap_or_default();
        self.arrivals = self.arrivals.wrapping_add(1);

        // The first of equal queues wins, so each arrival starts one card further into its hand.
        let (skipped, from_turn) = candidates.split_at(turn);
        from_turn
            .iter()
            .chain(skipped)
            .copied()
            .min_by_key(|index| self.queues.get(*index).map_or(0, FairQueue::waiting_seats))
            .unwrap_or_default()
    }

    /// Starts a request that has not waited, and charges the queue with this index for it.
    fn serve(&mut self, index: Option<usize>, seats: u32) -> ExecutingRequest {
        self.running += 1;
        self.seats += seats;
        if let Some(queue) = index.and_then(|index| self.queues.get_mut(index)) {
            if !queue.is_active() {
                queue.virtual_start = self.virtual_time;
                self.active_queues += 1;
            }
            queue.running += 1;
            queue.virtual_start += f64::from(seats) * ESTIMATED_SERVICE_SECS;
        }

        self.record_demand();
        ExecutingRequest { queue: index, seats, started_at: self.now }
    }

    /// Adds a request to the queue that [`QueueSet::arrive`] chose, and returns an ID for cancelling it.
    pub(super) fn enqueue(&mut self, index: usize, seats: u32, wake: T) -> u64 {
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);

        let Some(queue) = self.queues.get_mut(index) else { return id };
        if !queue.is_active() {
            queue.virtual_start = self.virtual_time;
            self.active_queues += 1;
        }
        queue.waiting.push_back(WaitingRequest { id, seats, arrival: self.virtual_time, wake });
        queue.clamp_virtual_start();

        self.waiting += 1;
        self.waiting_seats += seats;
        self.record_demand();
        id
    }

    /// Removes a cancelled request, if it is still queued.
    pub(super) fn cancel(&mut self, index: usize, id: u64, now: Instant) -> Option<T> {
        self.advance(now);
        let queue = self.queues.get_mut(index)?;
        let position = queue.waiting.iter().position(|waiter| waiter.id == id)?;
        let waiter = queue.waiting.remove(position)?;
        queue.clamp_virtual_start();
        if !queue.is_active() {
            self.active_queues -= 1;
        }

        self.record_dequeue(waiter.seats);
        Some(waiter.wake)
    }

    /// Releases the seats of a finished request. Call [`QueueSet::dispatch_next`] afterwards.
    pub(super) fn finish(&mut self, ticket: ExecutingRequest, now: Instant) {
        self.advance(now);
        self.running -= 1;
        self.seats -= ticket.seats;

        if let Some(queue) = ticket.queue.and_then(|index| self.queues.get_mut(index)) {
            queue.running -= 1;
            // The queue was charged the estimate at the start, so it owes only the difference.
            let service_secs = now.saturating_duration_since(ticket.started_at).as_secs_f64();
            queue.virtual_start += f64::from(ticket.seats) * (service_secs - ESTIMATED_SERVICE_SECS);
            queue.clamp_virtual_start();
            if !queue.is_active() {
                self.active_queues -= 1;
            }
        }
        self.record_demand();
    }

    /// Dispatches the next queued request, if enough seats are free.
    pub(super) fn dispatch_next(&mut self) -> Option<(T, ExecutingRequest)> {
        if self.waiting == 0 || self.is_saturated() {
            return None;
        }

        // No other request overtakes one that does not fit, or narrow requests would starve a wide one.
        let index = self.next_queue()?;
        let seats = self.queues.get(index)?.waiting.front()?.seats;
        if !self.fits(seats) {
            return None;
        }

        // The queue was already active, so it keeps its virtual time.
        let queue = self.queues.get_mut(index)?;
        let waiter = queue.waiting.pop_front()?;
        queue.running += 1;
        queue.virtual_start += f64::from(seats) * ESTIMATED_SERVICE_SECS;
        queue.clamp_virtual_start();

        self.record_dequeue(seats);
        self.last_served = index;
        self.running += 1;
        self.seats += seats;
        self.record_demand();
        Some((waiter.wake, ExecutingRequest { queue: Some(index), seats, started_at: self.now }))
    }

    /// Returns the index of the queue whose first request has the earliest virtual finish time.
    fn next_queue(&self) -> Option<usize> {
        let count = self.queues.len();
        let mut best: Option<(f64, usize)> = None;

        // The search starts after the queue that was served last, so that ties are broken round-robin.
        for step in 1..=count {
            let index = (self.last_served + step) % count;
            let queue = &self.queues[index];
            let Some(first) = queue.waiting.front() else { continue };

            let virtual_finish = queue.virtual_start + f64::from(first.seats) * ESTIMATED_SERVICE_SECS;
            if best.is_none_or(|(earliest, _)| virtual_finish < earliest) {
                best = Some((virtual_finish, index));
            }
        }
        best.map(|(_, index)| index)
    }

    fn record_dequeue(&mut self, seats: u32) {
        self.waiting -= 1;
        self.waiting_seats -= seats;
        self.record_demand();
    }

    fn record_demand(&mut self) {
        self.demand.set(self.seats + self.waiting_seats, self.now);
    }
}
