//! Collects the trace of a run from its concurrent parts, and ends the run at the first violation.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::pace::Pace;
use super::perturbation::Perturbation;
use super::step_gate::Step;
use super::trace::{Entry, Trace};
use super::violation::{Symptom, Violation};

/// The maximum length of a trace.
const MAX_ENTRIES: usize = 100_000;
/// The period over which requests are counted. A hot loop must be stopped early, because it makes a request
/// every simulated millisecond.
const RATE_WINDOW_SECONDS: u64 = 10;
const MAX_IDENTICAL_WRITES: usize = 500;
const MAX_REQUESTS: usize = 3000;

#[derive(Debug)]
pub(super) struct Recorder {
    start: Instant,
    trace: Mutex<Trace>,
    rates: Mutex<RequestRates>,
    violation: SetOnce<Violation>,
}

#[derive(Debug, Default)]
struct RequestRates {
    window: u64,
    counts: BTreeMap<String, usize>,
}

impl Recorder {
    pub(super) fn new(pace: Pace) -> Self {
        Self {
            start: Instant::now(),
            trace: Mutex::new(Trace { is_real_time: pace == Pace::Real, ..Trace::default() }),
            rates: Mutex::default(),
            violation: SetOnce::new(),
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    pub(super) fn trace(&self) -> MutexGuard<'_, Trace> {
        self.trace.lock()
    }

    pub(super) fn record(&self, entry: Entry) {
        match &entry {
            Entry::Write(write) => self.limit_rate(&format!("requests to {write}"), MAX_IDENTICAL_WRITES),
            Entry::Event(_) => {}
            Entry::Change(_) | Entry::Perturbed(_) | Entry::Note(_) => {
                self.trace().last_activity = self.elapsed()
            }
        }
        let mut trace = self.trace();
        if trace.entries.len() < MAX_ENTRIES {
            trace.entries.push((self.elapsed(), entry));
        } else {
            self.fail(Symptom::NeverSettles, &format!("more than {MAX_ENTRIES} writes and events"));
        }
    }

    pub(super) fn record_candidate(&self, candidate: Perturbation) {
        let mut trace = self.trace();
        if trace.candidates.len() < MAX_ENTRIES {
            trace.candidates.push((self.elapsed(), candidate));
        }
    }

    pub(super) fn record_step(&self, step: Step) {
        self.note(step.to_string());
        self.trace().steps.push((self.elapsed(), step));
    }

    pub(super) fn note(&self, text: impl Into<String>) {
        self.record(Entry::Note(text.into()));
    }

    pub(super) fn count_request(&self) {
        self.limit_rate("requests", MAX_REQUESTS);
    }

    fn limit_rate(&self, requests: &str, limit: usize) {
        let mut rates = self.rates.lock();
        let window = self.elapsed().as_secs() / RATE_WINDOW_SECONDS;
        if rates.window != window {
            *rates = RequestRates { window, counts: BTreeMap::new() };
        }
        let count = rates.counts.entry(requests.to_owned()).or_default();
        *count += 1;
        if *count >= limit {
            let text = format!("hot loop: {limit} {requests} within {RATE_WINDOW_SECONDS} s");
            self.fail(Symptom::NeverSettles, &text);
        }
    }

    /// Ends the run, unless it has already failed.
    pub(super) fn fail(&self, symptom: Symptom, text: &str) {
        let _already_failed = self.violation.set(Violation::new(symptom, text));
    }

    pub(super) async fn failed(&self) -> Violation {
        self.violation.wait().await.clone()
    }
}
