//! Reports problems with Ingresses, Gateways and routes as Events.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube_ctrl_informer::events::{EventRecord, Recorder, Severity};
use tokio::time::Instant;

/// Interval for reporting persistent problems again, since Events expire after an hour.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1800);

/// The reason for an object that exceeds the share of its namespace on this node.
pub(crate) const TOO_LARGE: &str = "TooLarge";

/// The most problems of one object, and of one namespace, that have an Event at a time.
const MAX_PER_OBJECT: usize = 25;
const MAX_PER_NAMESPACE: usize = 500;

/// A problem with an object, as the reason and message of a warning Event.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct WarningEvent {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl WarningEvent {
    pub(crate) fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message }
    }

    pub(crate) fn denied_by_policy(backend: &str, cause: &str) -> Self {
        Self::new("DeniedByNetworkPolicy", format!("Service {backend}: {cause}"))
    }

    pub(crate) fn unsupported_backend() -> Self {
        Self::new("UnsupportedBackend", "only Service backends are supported".to_owned())
    }
}

/// Records each problem as an Event once per report interval, however often routes are rebuilt.
pub(crate) struct WarningEventReporter {
    recorder: Recorder,
    /// The problems of the previous report, each with the UID of its object.
    reported: HashSet<(Option<String>, WarningEvent)>,
    interval_start: Instant,
}

impl WarningEventReporter {
    pub(crate) fn new(recorder: Recorder) -> Self {
        Self { recorder, reported: HashSet::new(), interval_start: Instant::now() }
    }

    /// Records a Warning Event for each of the current configuration problems that has not been reported yet.
    pub(crate) fn report(&mut self, problems: impl Iterator<Item = (ObjectReference, WarningEvent)>) {
        if self.interval_start.elapsed() >= REPORT_INTERVAL {
            self.reported.clear();
            self.interval_start = Instant::now();
        }

        // Only the current problems are remembered, so one that was fixed and comes back is reported again.
        let previous = std::mem::take(&mut self.reported);
        for (object, problem) in first_problems(problems) {
            let key = (object.uid.clone(), problem.clone());
            if !previous.contains(&key) {
                self.record(object, problem);
            }
            self.reported.insert(key);
        }
    }

    fn record(&self, object: ObjectReference, problem: WarningEvent) {
        let WarningEvent { reason, message } = problem;

        // The log is the only trace if this node may not write Events.
        if reason == TOO_LARGE {
            tracing::warn!(kind = object.kind, namespace = object.namespace, name = object.name, "{message}");
        }
        self.recorder.record(EventRecord::new("ingress", object, Severity::Warning, reason, message));
    }
}

/// Drops repeated problems, and those beyond the limits. One namespace would otherwise fill the queue of Events.
fn first_problems(
    problems: impl Iterator<Item = (ObjectReference, WarningEvent)>,
) -> Vec<(ObjectReference, WarningEvent)> {
    let mut by_namespace = HashMap::<_, usize>::new();
    let mut by_object = HashMap::<_, HashSet<_>>::new();
    let mut first = Vec::new();

    for (object, problem) in problems {
        let count = by_namespace.entry(object.namespace.clone()).or_default();
        if *count >= MAX_PER_NAMESPACE {
            continue;
        }

        let seen = by_object.entry(object.uid.clone()).or_default();
        if seen.len() >= MAX_PER_OBJECT {
            continue;
        }

        let is_new = seen.insert(problem.clone());
        if is_new {
            *count += 1;
            first.push((object, problem));
        }
    }
    first
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_limited_for_each_object_and_namespace() {
        let mut problems = Vec::new();
        for (namespace, objects, messages) in [("a", 1000, 1), ("b", 1, 1000), ("c", 1, 2), ("c", 1, 2)] {
            for (object, message) in
                (0..objects).flat_map(|object| (0..messages).map(move |message| (object, message)))
            {
                let uid = Some(format!("{namespace}{object}"));
                let object = ObjectReference { namespace: Some(namespace.into()), uid, ..Default::default() };
                problems.push((object, WarningEvent::new("Test", format!("{message}"))));
            }
        }

        let first = first_problems(problems.into_iter());
        let count =
            |name| first.iter().filter(|(object, _)| object.namespace.as_deref() == Some(name)).count();
        assert_eq!(["a", "b", "c"].map(count), [MAX_PER_NAMESPACE, MAX_PER_OBJECT, 2]);
    }
}
