//! Correlates events with recent ones: deduplication, aggregation and rate limiting.

use super::EventRecord;
use super::lru::LruMap;
use jiff::{SignedDuration, Timestamp};
use std::hash::{DefaultHasher, Hash, Hasher};

/// The number of events that differ only in their message at which aggregation into one event starts.
const AGGREGATE_THRESHOLD: usize = 10;
/// The time without a similar event after which aggregation resets.
const AGGREGATE_WINDOW: SignedDuration = SignedDuration::from_secs(600);
/// The rate limiter's burst size per component and object.
const BURST: f64 = 25.0;
/// The number of seconds in which the rate limiter gains one token.
const REFILL_SECONDS: f64 = 300.0;
/// The time without a repeat after which an event series ends.
const SERIES_TIMEOUT: SignedDuration = SignedDuration::from_mins(6);
/// The upper bound, in nanoseconds, of the per-reporter offset added to the timestamp in event names.
const MAX_NAME_OFFSET_NANOS: u64 = 100_000;

/// The result of correlating an event: the Event object to write and its count.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CorrelatedEvent {
    /// The name of the Event object.
    pub(super) name: String,
    /// The number of occurrences of the event. If it is above one, the Event object is expected to exist already.
    pub(super) count: i32,
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
    /// Whether the event aggregates several similar messages.
    pub(super) combined: bool,
}

#[derive(Debug, Default)]
pub(super) struct EventCorrelator {
    occurrences: LruMap<EventOccurrences>,
    similar: LruMap<SimilarEventMessages>,
    rate_limits: LruMap<TokenBucket>,
    /// The timestamp in the most recently generated event name, in nanoseconds.
    last_name_nanos: i64,
}

/// The cached form of a [`CorrelatedEvent`], with times in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
struct EventOccurrences {
    count: i32,
    name_nanos: i64,
    first: i64,
    last: i64,
}

/// The message hashes of recent events that differ only in their message.
#[derive(Debug, Default)]
struct SimilarEventMessages {
    messages: Vec<u32>,
    last: Timestamp,
}

/// A token bucket that limits one component's events about one object.
#[derive(Debug)]
struct TokenBucket {
    tokens: f64,
    last_refill: Option<Timestamp>,
}

impl Default for TokenBucket {
    fn default() -> Self {
        Self { tokens: BURST, last_refill: None }
    }
}

impl EventCorrelator {
    /// Counts an occurrence of a core `v1` event. Returns `None` if it is rate-limited.
    pub(super) fn count(&mut self, event: &EventRecord, now: Timestamp) -> Option<CorrelatedEvent> {
        let source = source_hash(event);
        let group = hash_of(&(source, &event.reason));
        let combined =
            self.similar.get_or_default(group).should_aggregate(hash_of(&event.message) as u32, now);

        // Combined events share one Event object, whatever their messages are.
        let key = if combined { group } else { hash_of(&(group, &event.about.field_path, &event.message)) };
        let entry = CorrelatedEvent { combined, ..self.observe(key, event, now, SignedDuration::MAX) };

        // A dropped event has been counted, so the next one that is written includes it.
        let is_allowed = self.rate_limits.get_or_default(source).try_acquire(now);
        if is_allowed { Some(entry) } else { None }
    }

    /// Counts an occurrence of an `events.k8s.io` event in its series.
    pub(super) fn count_in_series(&mut self, event: &EventRecord, now: Timestamp) -> CorrelatedEvent {
        let content = (&event.reason, &event.action, &event.message);
        let related = event.related.as_ref().map(|related| &related.uid);
        let key = hash_of(&(source_hash(event), &event.about.field_path, related, content));
        self.observe(key, event, now, SERIES_TIMEOUT)
    }

    /// Counts an occurrence under `key`. The first one, or one after a gap of `lifetime`, starts a new Event object.
    fn observe(
        &mut self,
        key: u64,
        event: &EventRecord,
        now: Timestamp,
        lifetime: SignedDuration,
    ) -> CorrelatedEvent {
        let seen = self.occurrences.get_or_default(key);
        let nanos = i64::try_from(now.as_nanosecond()).unwrap_or_default();
        if seen.count == 0 || SignedDuration::from_nanos(nanos.saturating_sub(seen.last)) >= lifetime {
            // A coarse clock can give two events the same timestamp. Their names must still differ, even
            // across reporters.
            let offset = hash_of(&(&event.component, &event.instance)) % MAX_NAME_OFFSET_NANOS;
            self.last_name_nanos =
                nanos.saturating_add_unsigned(offset).max(self.last_name_nanos.saturating_add(1));
            *seen =
                EventOccurrences { count: 0, name_nanos: self.last_name_nanos, first: nanos, last: nanos };
        }
        seen.count = seen.count.saturating_add(1);
        seen.last = nanos;

        let name = format!("{}.{:x}", event.about.name.as_deref().unwrap_or_default(), seen.name_nanos);
        let first = Timestamp::from_nanosecond(seen.first.into()).unwrap_or(now);
        CorrelatedEvent { name, count: seen.count, first, last: now, combined: false }
    }
}

impl SimilarEventMessages {
    /// Records a message hash and returns whether the aggregation threshold is reached.
    fn should_aggregate(&mut self, message: u32, now: Timestamp) -> bool {
        if now.duration_since(self.last) > AGGREGATE_WINDOW {
            self.messages.clear();
        }
        self.last = now;
        if !self.messages.contains(&message) {
            self.messages.push(message);
        }
        let aggregate = self.messages.len() >= AGGREGATE_THRESHOLD;
        if aggregate {
            self.messages.remove(0);
        }
        aggregate
    }
}

impl TokenBucket {
    fn try_acquire(&mut self, now: Timestamp) -> bool {
        let elapsed = self.last_refill.map_or(0.0, |since| now.duration_since(since).as_secs_f64().max(0.0));
        self.last_refill = Some(now);
        self.tokens = (self.tokens + elapsed / REFILL_SECONDS).min(BURST);
        let is_allowed = self.tokens >= 1.0;
        if is_allowed {
            self.tokens -= 1.0;
        }
        is_allowed
    }
}

/// Hashes an event's reporter, involved object and type. Events with the same hash share a rate limit.
fn source_hash(event: &EventRecord) -> u64 {
    let about = &event.about;
    let object = (&about.kind, &about.api_version, &about.namespace, &about.name, &about.uid);
    hash_of(&(&event.component, &event.instance, object, event.severity))
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
