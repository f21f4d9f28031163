//! Reports the objects that exceed the share of their namespace, or what the dataplane supports.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube_ctrl_informer::events::{EventRecord, Recorder, Severity};
use tokio::time::Instant;

/// The time after which a lasting problem is reported again, since Events expire after an hour.
const REPORT_INTERVAL: Duration = Duration::from_secs(1800);
/// The most objects of one namespace that are reported in an interval. Every node reports for itself.
const MAX_REPORTS: usize = 16;

/// An object that is not served in full.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) object: ObjectReference,
    pub(crate) message: String,
}

/// Logs rejected objects, and gives them a warning Event.
pub(crate) struct LimitReporter {
    component: &'static str,
    recorder: Option<Recorder>,
    /// The `namespace/name` of the objects reported in this interval, by namespace.
    reported: HashMap<String, HashSet<String>>,
    since: Instant,
}

impl LimitReporter {
    pub(crate) fn new(component: &'static str, recorder: Option<Recorder>) -> Self {
        Self { component, recorder, reported: HashMap::new(), since: Instant::now() }
    }

    /// Reports the object `namespace/name` as too large.
    pub(crate) fn report(&mut self, name: &str, describe: impl FnOnce() -> Option<Rejection>) {
        self.report_as("TooLarge", name, describe);
    }

    /// Reports that the dataplane does not support the object `namespace/name`.
    pub(crate) fn report_unsupported(&mut self, name: &str, describe: impl FnOnce() -> Option<Rejection>) {
        self.report_as("Unsupported", name, describe);
    }

    /// Reports an object, unless it or too many others of its namespace were reported recently.
    fn report_as(&mut self, reason: &'static str, name: &str, describe: impl FnOnce() -> Option<Rejection>) {
        if self.since.elapsed() >= REPORT_INTERVAL {
            self.reported.clear();
            self.since = Instant::now();
        }

        let namespace = name.split_once('/').map_or("", |(namespace, _)| namespace);
        if let Some(names) = self.reported.get(namespace)
            && (names.len() >= MAX_REPORTS || names.contains(name))
        {
            return;
        }
        self.reported.entry(namespace.to_owned()).or_default().insert(name.to_owned());

        let Some(Rejection { object, message }) = describe() else { return };
        tracing::warn!(kind = object.kind, object = name, "{message}");
        if let Some(recorder) = &self.recorder {
            recorder.record(EventRecord::new(self.component, object, Severity::Warning, reason, message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_reports(reporter: &mut LimitReporter, namespace: &str, objects: usize) -> usize {
        let mut count = 0;
        for object in 0..objects {
            reporter.report(&format!("{namespace}/{object}"), || {
                count += 1;
                None
            });
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn oversized_objects_are_reported_once_per_interval_and_few_per_namespace() {
        let mut reporter = LimitReporter::new("test", None);
        assert_eq!(count_reports(&mut reporter, "a", 1000), MAX_REPORTS);
        assert_eq!(count_reports(&mut reporter, "b", 2), 2);
        assert_eq!(count_reports(&mut reporter, "b", 3), 1);

        tokio::time::advance(REPORT_INTERVAL).await;
        assert_eq!(count_reports(&mut reporter, "b", 3), 3);
    }
}
