//! Levels of priority, and the places that they have.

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

use super::borrow::{self, Claim, nominal, percent, smooth};
use super::demand::Seen;
use super::metrics::Counts;
use super::plan::{Schema, uid};
use super::queues::{Limits, Queues, Ticket, Verdict};
use super::retry::Retry;
use super::seat::{Seat, Waiting};

/// Queues of a level beyond these take memory and keep nobody apart any better.
const MOST_QUEUES: u64 = 4096;
/// The most places that one request may want, and the most of its level's in percent.
const WIDEST: (u32, u32) = (10, 15);

/// What a `PriorityLevelConfiguration` says.
#[derive(Debug)]
pub(super) struct Spec {
    name: String,
    uid: HeaderValue,
    is_exempt: bool,
    shares: u32,
    /// Of its places, in percent.
    lendable: u32,
    borrowing: Option<u32>,
    /// Queues, cards in a hand, requests in a queue.
    queuing: [usize; 3],
}

impl Spec {
    pub(super) fn read(level: &Value) -> Result<Self, Infallible> {
        let is_exempt = text(level, "/spec/type") == "Exempt";
        let limited = &level["spec"][if is_exempt { "exempt" } else { "limited" }];
        let number = |value: &Value| value.as_u64().map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        let of = |key: &str| number(&limited[key]);
        let queuing = &limited["limitResponse"]["queuing"];
        let queuing = ["queues", "handSize", "queueLengthLimit"].map(|key| {
            usize::try_from(queuing[key].as_u64().unwrap_or_default().min(MOST_QUEUES)).unwrap_or_default()
        });
        Ok(Self {
            name: meta(level, "name").to_owned(),
            uid: uid(level),
            is_exempt,
            shares: of("nominalConcurrencyShares").unwrap_or(if is_exempt { 0 } else { 30 }),
            lendable: of("lendablePercent").unwrap_or_default().min(100),
            borrowing: of("borrowingLimitPercent"),
            queuing,
        })
    }
}

/// All levels, which share the server's places.
#[derive(Debug)]
pub(super) struct Levels {
    total: u32,
    known: Mutex<Vec<Arc<Level>>>,
}

impl Levels {
    pub(super) fn new(total: u32) -> Self {
        Self { total, known: Mutex::default() }
    }

    /// Takes over what the objects say. A level that is gone goes on with the places that it has until nobody waits there.
    pub(super) fn settle(&self, specs: Vec<Spec>) -> Vec<(Arc<Level>, HeaderValue)> {
        let all = specs.iter().map(|spec| u64::from(spec.shares)).sum();
        let mut known = self.known.lock();
        let settle = |spec: Spec| {
            let same = known.iter().find(|level| level.name == spec.name).cloned();
            let level = same.unwrap_or_else(|| Arc::new(Level::new(&spec)));
            level.configure(&spec, nominal(self.total, spec.shares, all), self.total);
            (level, spec.uid)
        };
        let levels: Vec<_> = specs.into_iter().map(settle).collect();
        *known = levels.iter().map(|(level, _)| Arc::clone(level)).collect();
        drop(known);
        self.rebalance();
        levels
    }

    /// Lends places of levels that do not need them to those that do.
    pub(super) fn rebalance(&self) {
        let (levels, now) = (self.known.lock().clone(), Instant::now());
        let claims = levels.iter().map(|level| (level, level.claim(now)));
        let (exempt, limited): (Vec<_>, Vec<_>) = claims.partition(|(level, _)| level.share().is_exempt);
        let places: u32 = levels.iter().map(|level| level.share().nominal).sum();
        let used: f64 = exempt.iter().map(|(_, claim)| claim.seen.highest.max(claim.lower.into())).sum();
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a number of places")]
        let left = places.saturating_sub(used as u32);
        let claims: Vec<Claim> = limited.iter().map(|(_, claim)| *claim).collect();
        for ((level, claim), places) in limited.into_iter().zip(borrow::share(left, &claims)) {
            level.set_places(places.max(claim.nominal.min(1)), now);
        }
    }
}

/// What a level may have and has.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Share {
    pub(super) is_exempt: bool,
    pub(super) nominal: u32,
    pub(super) lower: u32,
    pub(super) upper: u32,
    pub(super) current: u32,
    pub(super) smoothed: f64,
    pub(super) seen: Seen,
    /// The most places that one request may have.
    pub(super) widest: u32,
}

/// Wakes somebody who waits.
#[derive(Debug)]
pub(super) struct Wake {
    schema: Arc<Schema>,
    changes: bool,
    sender: oneshot::Sender<Seat>,
}

/// A level of priority.
#[derive(Debug)]
pub(super) struct Level {
    pub(super) name: String,
    queues: Mutex<Queues<Wake>>,
    share: Mutex<Share>,
    retry: Mutex<Retry>,
    since: Instant,
    /// By schema.
    counts: Mutex<BTreeMap<String, Arc<Counts>>>,
}

impl Level {
    fn new(spec: &Spec) -> Self {
        let now = Instant::now();
        let limits = Limits { seats: Some(0), queues: 0, hand: 0, length: 0 };
        Self {
            name: spec.name.clone(),
            queues: Mutex::new(Queues::new(limits, now)),
            share: Mutex::default(),
            retry: Mutex::default(),
            since: now,
            counts: Mutex::default(),
        }
    }

    fn configure(&self, spec: &Spec, nominal: u32, total: u32) {
        let borrowing = spec.borrowing.map_or(total, |part| percent(nominal, part));
        let [queues, hand, length] = spec.queuing;
        let part = match u32::try_from(hand) {
            Ok(hand) if hand > 0 => percent(nominal, WIDEST.1).min(nominal / hand),
            _ => WIDEST.0,
        };
        let current = {
            let mut share = self.share.lock();
            share.is_exempt = spec.is_exempt;
            share.nominal = nominal;
            share.lower = nominal - percent(nominal, spec.lendable);
            share.upper = nominal.saturating_add(borrowing);
            share.widest = part.clamp(1, WIDEST.0);
            share.current
        };
        let seats = (!spec.is_exempt).then_some(current);
        self.queues.lock().limit(Limits { seats, queues, hand, length }, Instant::now());
    }

    pub(super) fn share(&self) -> Share {
        *self.share.lock()
    }

    fn claim(&self, now: Instant) -> Claim {
        let seen = self.queues.lock().demand.take(now);
        let mut share = self.share.lock();
        share.smoothed = smooth(share.smoothed, seen);
        share.seen = seen;
        let Share { nominal, lower, upper, smoothed, .. } = *share;
        Claim { nominal, lower, upper, seen, smoothed }
    }

    fn set_places(&self, places: u32, now: Instant) {
        self.share.lock().current = places;
        {
            let mut queues = self.queues.lock();
            let limits = queues.limits();
            queues.limit(Limits { seats: Some(places), ..limits }, now);
        }
        self.pass_on();
    }

    /// The counters of a schema's requests here. Those of schemas that are gone are forgotten.
    pub(super) fn counts(&self, schema: &str) -> Arc<Counts> {
        let mut counts = self.counts.lock();
        counts.retain(|_, counts| Arc::strong_count(counts) > 1);
        Arc::clone(counts.entry(schema.to_owned()).or_default())
    }

    /// Gives a request of a schema its places, at once if there are some; otherwise it waits. An error says after how many seconds to come
    /// again.
    pub(super) async fn enter(
        &self,
        schema: &Arc<Schema>,
        (seats, flow): (u32, u64),
        changes: bool,
        patience: Duration,
    ) -> Result<Seat, u32> {
        let (waiting, woken) = {
            let mut queues = self.queues.lock();
            match queues.arrive(seats, flow, Instant::now()) {
                Verdict::Serve(ticket) => return Ok(Seat::new(Arc::clone(schema), ticket, changes)),
                Verdict::Refuse(why) => {
                    drop(queues);
                    return Err(self.refuse(schema, why));
                }
                Verdict::Wait(queue) => {
                    let (sender, woken) = oneshot::channel();
                    let wake = Wake { schema: Arc::clone(schema), changes, sender };
                    let id = queues.wait(queue, seats, wake);
                    (Waiting::new(schema, (queue, id), changes), woken)
                }
            }
        };
        self.pass_on();
        let seat = tokio::time::timeout(patience, woken).await;
        waiting.ended(seat.is_ok());
        match seat {
            Ok(Ok(seat)) => Ok(seat),
            _ => Err(self.refuse(schema, "time-out")),
        }
    }

    fn refuse(&self, schema: &Schema, why: &'static str) -> u32 {
        schema.counts.refused(why);
        self.retry.lock().refuse(self.since.elapsed().as_secs())
    }

    /// Somebody does not wait any longer.
    pub(super) fn leave(&self, (queue, id): (usize, u64)) {
        // What wakes them is dropped after the lock: it holds a schema.
        let left = self.queues.lock().leave(queue, id, Instant::now());
        if left.is_some() {
            self.pass_on();
        }
    }

    /// A request was served.
    pub(super) fn finish(&self, ticket: Ticket) {
        self.queues.lock().finish(ticket, Instant::now());
        self.pass_on();
    }

    /// Wakes those who have a place now. One who has gone meanwhile gives it back.
    fn pass_on(&self) {
        loop {
            let next = self.queues.lock().next();
            let Some((Wake { schema, changes, sender }, ticket)) = next else { return };
            drop(sender.send(Seat::new(schema, ticket, changes)));
        }
    }
}
