//! Fair queuing for one level of priority: a pure value that is told what happens and when.
//!
//! Every queue has a clock of its own that runs by the work it was given, and the queue whose next request would be done first is served.
//! A queue that had nothing to do begins at the present time, so that silence saves up nothing.

mod deal;

use std::collections::VecDeque;

use tokio::time::Instant;

use super::demand::Demand;
use deal::deal;

/// How long a request is thought to take, in seconds, until it is known.
const GUESS: f64 = 0.003;

/// How many requests a level serves, and how the others wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// Places; `None` for any number.
    pub(super) seats: Option<u32>,
    /// Queues; 0: nobody waits.
    pub(super) queues: usize,
    /// How many of them somebody may use.
    pub(super) hand: usize,
    /// Requests in one of them.
    pub(super) length: usize,
}

/// See the module. `T` is what wakes somebody who waits.
#[derive(Debug)]
pub(super) struct Queues<T> {
    limits: Limits,
    queues: Vec<Queue<T>>,
    /// Requests that are served, and the places that they have.
    pub(super) running: u32,
    pub(super) seats: u32,
    /// Those that wait, and the places that they want.
    pub(super) waiting: u32,
    wanted: u32,
    /// Queues that have something to do.
    active: u32,
    /// What every active queue was given since the start, in places times seconds.
    progress: f64,
    now: Instant,
    last_served: usize,
    arrivals: u64,
    pub(super) demand: Demand,
}

#[derive(Debug)]
struct Queue<T> {
    waiting: VecDeque<Waiter<T>>,
    running: u32,
    /// When its next request begins, by its own clock.
    next: f64,
}

#[derive(Debug)]
struct Waiter<T> {
    id: u64,
    seats: u32,
    arrival: f64,
    wake: T,
}

/// A request that is served.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Ticket {
    queue: Option<usize>,
    pub(super) seats: u32,
    since: Instant,
}

/// What is to become of a request.
#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    Serve(Ticket),
    /// It has to wait in this queue.
    Wait(usize),
    /// There is no room; why, as metrics say it.
    Refuse(&'static str),
}

impl<T> Queue<T> {
    fn is_active(&self) -> bool {
        self.running > 0 || !self.waiting.is_empty()
    }

    /// Nobody is served before they came, also by the queue's own clock.
    fn bound(&mut self) {
        if let Some(first) = self.waiting.front() {
            self.next = self.next.max(first.arrival);
        }
    }
}

impl<T> Queues<T> {
    pub(super) fn new(limits: Limits, now: Instant) -> Self {
        let mut queues = Self {
            limits,
            queues: Vec::new(),
            running: 0,
            seats: 0,
            waiting: 0,
            wanted: 0,
            active: 0,
            progress: 0.0,
            now,
            last_served: 0,
            arrivals: 0,
            demand: Demand::new(now),
        };
        queues.grow();
        queues
    }

    fn grow(&mut self) {
        let queue = || Queue { waiting: VecDeque::new(), running: 0, next: 0.0 };
        if self.queues.len() < self.limits.queues {
            self.queues.resize_with(self.limits.queues, queue);
        }
    }

    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    /// Changes the limits; what waits in a queue that there is no more is served as before. [`Queues::next`] may have something now.
    pub(super) fn limit(&mut self, limits: Limits, now: Instant) {
        self.advance(now);
        self.limits = limits;
        self.grow();
    }

    /// Takes over what time has brought.
    fn advance(&mut self, now: Instant) {
        let passed = now.saturating_duration_since(self.now).as_secs_f64();
        self.now = self.now.max(now);
        if self.active > 0 {
            let asked = self.seats + self.wanted;
            let given = self.limits.seats.map_or(asked, |limit| limit.min(asked));
            self.progress += passed * f64::from(given) / f64::from(self.active);
        }
    }

    /// Whether somebody may have so many places now. Who wants more than there are has to be alone.
    fn fits(&self, seats: u32) -> bool {
        match self.limits.seats {
            None => true,
            Some(limit) if seats > limit => limit > 0 && self.running == 0,
            Some(limit) => self.seats + seats <= limit,
        }
    }

    /// Decides about a request that wants so many places. `flow` is a hash of whose it is.
    pub(super) fn arrive(&mut self, seats: u32, flow: u64, now: Instant) -> Verdict {
        self.advance(now);
        if self.limits.seats.is_none() || self.limits.queues == 0 {
            return match self.fits(seats) {
                true => Verdict::Serve(self.serve(None, seats)),
                false => Verdict::Refuse("concurrency-limit"),
            };
        }
        let queue = self.choose(flow);
        if self.waiting == 0 && self.fits(seats) {
            return Verdict::Serve(self.serve(Some(queue), seats));
        }
        let length = self.queues.get(queue).map_or(0, |queue| queue.waiting.len());
        if length >= self.limits.length && self.limits.seats.is_some_and(|limit| self.seats >= limit) {
            return Verdict::Refuse("queue-full");
        }
        Verdict::Wait(queue)
    }

    /// Of the queues that somebody may use, the one where least waits; they take turns when that is the same.
    fn choose(&mut self, flow: u64) -> usize {
        let (hand, count) = deal(flow, self.limits.queues, self.limits.hand);
        let count = count.max(1);
        let turn = usize::try_from(self.arrivals % count as u64).unwrap_or_default();
        self.arrivals = self.arrivals.wrapping_add(1);
        let dealt = (0..count).filter_map(|at| hand.get((turn + at) % count).copied());
        let work = |queue: &usize| {
            let waiting = self.queues.get(*queue).into_iter().flat_map(|queue| &queue.waiting);
            waiting.map(|waiter| u64::from(waiter.seats)).sum::<u64>()
        };
        dealt.min_by_key(work).unwrap_or_default()
    }

    fn serve(&mut self, at: Option<usize>, seats: u32) -> Ticket {
        (self.running, self.seats) = (self.running + 1, self.seats + seats);
        if let Some(queue) = at.and_then(|at| self.queues.get_mut(at)) {
            if !queue.is_active() {
                queue.next = self.progress;
                self.active += 1;
            }
            queue.running += 1;
            queue.next += f64::from(seats) * GUESS;
        }
        self.demand.set(self.seats + self.wanted, self.now);
        Ticket { queue: at, seats, since: self.now }
    }

    /// Lets somebody wait where [`Queues::arrive`] has said, and says how to take them out again.
    pub(super) fn wait(&mut self, at: usize, seats: u32, wake: T) -> u64 {
        let id = self.arrivals;
        let Some(queue) = self.queues.get_mut(at) else { return id };
        if !queue.is_active() {
            queue.next = self.progress;
            self.active += 1;
        }
        queue.waiting.push_back(Waiter { id, seats, arrival: self.progress, wake });
        queue.bound();
        (self.waiting, self.wanted) = (self.waiting + 1, self.wanted + seats);
        self.demand.set(self.seats + self.wanted, self.now);
        id
    }

    /// Takes out somebody who does not want to wait any longer, if they were still waiting.
    pub(super) fn leave(&mut self, at: usize, id: u64, now: Instant) -> Option<T> {
        self.advance(now);
        let queue = self.queues.get_mut(at)?;
        let place = queue.waiting.iter().position(|waiter| waiter.id == id)?;
        let waiter = queue.waiting.remove(place)?;
        queue.bound();
        self.active -= u32::from(!queue.is_active());
        self.left(waiter.seats);
        Some(waiter.wake)
    }

    fn left(&mut self, seats: u32) {
        (self.waiting, self.wanted) = (self.waiting - 1, self.wanted - seats);
        self.demand.set(self.seats + self.wanted, self.now);
    }

    /// A request was served. [`Queues::next`] may have something now.
    pub(super) fn finish(&mut self, ticket: Ticket, now: Instant) {
        self.advance(now);
        (self.running, self.seats) = (self.running - 1, self.seats - ticket.seats);
        if let Some(queue) = ticket.queue.and_then(|at| self.queues.get_mut(at)) {
            queue.running -= 1;
            let took = now.saturating_duration_since(ticket.since).as_secs_f64();
            queue.next += f64::from(ticket.seats) * (took - GUESS);
            queue.bound();
            self.active -= u32::from(!queue.is_active());
        }
        self.demand.set(self.seats + self.wanted, self.now);
    }

    /// Whoever is served next, if there is room for them now.
    pub(super) fn next(&mut self) -> Option<(T, Ticket)> {
        if self.waiting == 0 || self.limits.seats.is_some_and(|limit| self.seats >= limit) {
            return None;
        }
        let count = self.queues.len();
        let mut best: Option<(f64, usize)> = None;
        for at in (1..=count).map(|step| (self.last_served + step) % count) {
            let Some(first) = self.queues.get(at).and_then(|queue| queue.waiting.front()) else { continue };
            let done = self.queues.get(at).map_or(0.0, |queue| queue.next) + f64::from(first.seats) * GUESS;
            if best.is_none_or(|(earliest, _)| done < earliest) {
                best = Some((done, at));
            }
        }
        let (_, at) = best?;
        let seats = self.queues.get(at)?.waiting.front()?.seats;
        if !self.fits(seats) {
            return None;
        }
        let waiter = self.queues.get_mut(at)?.waiting.pop_front()?;
        self.left(waiter.seats);
        self.last_served = at;
        // The queue was active until a moment ago, and goes on by its own clock.
        let queue = self.queues.get_mut(at)?;
        queue.running += 1;
        queue.next += f64::from(seats) * GUESS;
        queue.bound();
        (self.running, self.seats) = (self.running + 1, self.seats + seats);
        self.demand.set(self.seats + self.wanted, self.now);
        Some((waiter.wake, Ticket { queue: Some(at), seats, since: self.now }))
    }
}
