//! Remembers an HPA's recent recommendations and scale events, for its stabilization windows and scaling policies.

use crate::config::MAX_SCALING_WINDOW;
use jiff::{SignedDuration, Timestamp};

/// An HPA's recent replica recommendations and scale events.
#[derive(Clone, Debug, Default)]
pub(super) struct ScalingHistory {
    /// The replica counts that the metrics have recommended.
    recommendations: Vec<Entry>,
    /// The changes in replicas that the HPA has made, which are negative for a scale-down.
    scale_events: Vec<Entry>,
    /// A scale event from a failed reconcile. The target's next replica count tells whether it happened.
    unconfirmed: Option<(Timestamp, Rescale)>,
    /// The time at which windows and periods end. It is fixed, so that planning again gives the same result.
    pub(super) observed_at: Timestamp,
    /// The total of the wall clock's jumps at the time when the recommendations were recorded.
    clock_offset: SignedDuration,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    at: Timestamp,
    replicas: i32,
}

/// A change of the target's replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rescale {
    pub(super) from: i32,
    pub(super) to: i32,
}

impl ScalingHistory {
    /// Shifts the recorded times after a wall clock jump, so that windows and periods keep their length.
    /// `clock_offset` is the total of all jumps so far.
    pub(super) fn adjust_for_clock_jump(&mut self, clock_offset: SignedDuration) {
        let jump = clock_offset - self.clock_offset;
        self.clock_offset = clock_offset;

        for entry in self.recommendations.iter_mut().chain(&mut self.scale_events) {
            entry.at = entry.at.saturating_add(jump).unwrap_or(entry.at);
        }
    }

    /// Starts a reconcile at `now`, and removes the entries that no window or period can reach.
    pub(super) fn prune_and_seed(&mut self, now: Timestamp, replicas: i32) {
        self.observed_at = now;
        self.recommendations.retain(|entry| now.duration_since(entry.at) <= MAX_SCALING_WINDOW);
        self.scale_events.retain(|entry| now.duration_since(entry.at) <= MAX_SCALING_WINDOW);

        // The current size stands in for the recommendations that a restart has lost, so that none is undercut.
        if self.recommendations.is_empty() {
            self.record_recommendation(now, replicas);
        }
    }

    pub(super) fn record_recommendation(&mut self, at: Timestamp, replicas: i32) {
        self.recommendations.push(Entry { at, replicas });
    }

    pub(super) fn record_scale_event(&mut self, at: Timestamp, rescale: Rescale) {
        self.scale_events.push(Entry { at, replicas: rescale.to.saturating_sub(rescale.from) });
    }

    /// Records a rescale that may or may not have happened, for [`Self::confirm_scale_event`] to settle.
    pub(super) fn record_unconfirmed_scale_event(&mut self, at: Timestamp, rescale: Rescale) {
        self.unconfirmed = Some((at, rescale));
    }

    /// Counts the unconfirmed rescale if the target has its number of `replicas`, and forgets it otherwise.
    pub(super) fn confirm_scale_event(&mut self, replicas: i32) {
        let Some((at, rescale)) = self.unconfirmed.take() else { return };
        if rescale.to == replicas {
            self.record_scale_event(at, rescale);
        }
    }

    /// Returns the replica counts that were recommended within a stabilization window.
    pub(super) fn recommendations_within(&self, seconds: i32, now: Timestamp) -> impl Iterator<Item = i32> {
        let window = SignedDuration::from_secs(seconds.into());
        self.recommendations
            .iter()
            .filter(move |entry| now.duration_since(entry.at) < window)
            .map(|entry| entry.replicas)
    }

    /// Returns the replica count at the start of a scaling policy's period, by undoing the scale events since then.
    pub(super) fn replicas_at_period_start(&self, seconds: i32, current: i32, now: Timestamp) -> i32 {
        let period = SignedDuration::from_secs(seconds.into());

        let mut replicas = current;
        for event in &self.scale_events {
            if now.duration_since(event.at).abs() < period {
                replicas = replicas.saturating_sub(event.replicas);
            }
        }
        replicas
    }
}
