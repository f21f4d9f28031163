//! What has been told lately, and what becomes of the next event.

use super::Happening;
use super::latest::Latest;
use jiff::{SignedDuration, Timestamp};
use std::hash::{DefaultHasher, Hash, Hasher};

/// From so many messages on that differ only in their words, one event stands for all.
const SIMILAR: usize = 10;
/// They are forgotten after so long without another one.
const SIMILAR_FOR: SignedDuration = SignedDuration::from_secs(600);
/// Events of a component about an object that may come at once.
const BURST: f64 = 25.0;
/// The seconds until there may be one more.
const REFILL: f64 = 300.0;
/// A series ends when its event has not been seen for so long.
const SERIES_FOR: SignedDuration = SignedDuration::from_mins(6);
/// Those who tell events name them after times that are up to so many nanoseconds apart.
const APART: u64 = 100_000;

/// How one event is to be written.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    /// The name of its object.
    pub(super) name: String,
    /// How often it has happened; the object exists if that is more than once.
    pub(super) count: i32,
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
    /// It stands for several messages.
    pub(super) combined: bool,
}

#[derive(Debug, Default)]
pub(super) struct Memory {
    seen: Latest<Seen>,
    similar: Latest<Similar>,
    allowance: Latest<Allowance>,
    /// The time that the last event was named after.
    named: i64,
}

/// What is kept of an [`Entry`], with times in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    count: i32,
    named: i64,
    first: i64,
    last: i64,
}

/// Messages that differ only in their words, by number.
#[derive(Debug, Default)]
struct Similar {
    messages: Vec<u32>,
    last: Timestamp,
}

/// How much a component may say about an object.
#[derive(Debug)]
struct Allowance {
    left: f64,
    since: Option<Timestamp>,
}

impl Default for Allowance {
    fn default() -> Self {
        Self { left: BURST, since: None }
    }
}

impl Memory {
    /// Counts an event; nothing is to be written if there are too many.
    pub(super) fn count(&mut self, happening: &Happening, now: Timestamp) -> Option<Entry> {
        let source = number(&(&happening.component, &happening.instance, &about(happening, false)));
        let group = number(&(source, &happening.reason));
        let combined = self.similar.at(group).is_crowded(number(&happening.message) as u32, now);
        let key = match combined {
            true => group,
            false => number(&(group, &happening.about.field_path, &happening.message)),
        };
        let entry = Entry { combined, ..self.observe(key, happening, now, SignedDuration::MAX) };
        self.allowance.at(source).take(now).then_some(entry)
    }

    /// Counts an event of a series.
    pub(super) fn count_in_series(&mut self, happening: &Happening, now: Timestamp) -> Entry {
        let what = (&happening.reason, &happening.action, &happening.message);
        let key = number(&(&happening.component, &happening.instance, &about(happening, true), what));
        self.observe(key, happening, now, SERIES_FOR)
    }

    fn observe(
        &mut self,
        key: u64,
        happening: &Happening,
        now: Timestamp,
        lifetime: SignedDuration,
    ) -> Entry {
        let (seen, nanos) = (self.seen.at(key), i64::try_from(now.as_nanosecond()).unwrap_or_default());
        if seen.count == 0 || SignedDuration::from_nanos(nanos.saturating_sub(seen.last)) >= lifetime {
            // Two events of one nanosecond, as a coarse clock may give them, still need two names, also where two tell them.
            let apart = number(&(&happening.component, &happening.instance)) % APART;
            self.named = nanos.saturating_add_unsigned(apart).max(self.named.saturating_add(1));
            *seen = Seen { count: 0, named: self.named, first: nanos, last: nanos };
        }
        *seen = Seen { count: seen.count.saturating_add(1), last: nanos, ..*seen };
        let name = format!("{}.{:x}", happening.about.name.as_deref().unwrap_or_default(), seen.named);
        let first = Timestamp::from_nanosecond(seen.first.into()).unwrap_or(now);
        Entry { name, count: seen.count, first, last: now, combined: false }
    }
}

impl Similar {
    /// Takes a message, and says whether there are so many that one event has to stand for them.
    fn is_crowded(&mut self, message: u32, now: Timestamp) -> bool {
        if now.duration_since(self.last) > SIMILAR_FOR {
            self.messages.clear();
        }
        self.last = now;
        if !self.messages.contains(&message) {
            self.messages.push(message);
        }
        let is_crowded = self.messages.len() >= SIMILAR;
        if is_crowded {
            self.messages.remove(0);
        }
        is_crowded
    }
}

impl Allowance {
    fn take(&mut self, now: Timestamp) -> bool {
        let passed = self.since.map_or(0.0, |since| now.duration_since(since).as_secs_f64().max(0.0));
        self.since = Some(now);
        self.left = (self.left + passed / REFILL).min(BURST);
        let is_allowed = self.left >= 1.0;
        if is_allowed {
            self.left -= 1.0;
        }
        is_allowed
    }
}

/// What tells one object from another; `whole` if a part of it counts too, and what it has to do with.
fn about(happening: &Happening, whole: bool) -> u64 {
    let about = &happening.about;
    let object = (&about.kind, &about.api_version, &about.namespace, &about.name, &about.uid);
    let related = happening.related.as_ref().map(|related| &related.uid);
    number(&(object, happening.severity, whole.then_some((&about.field_path, related))))
}

fn number(what: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish()
}
