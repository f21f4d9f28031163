//! Reports problems with Ingresses, Gateways and routes as Events.

use std::collections::HashSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube_ctrl_informer::events::{EventRecord, Recorder, Severity};
use tokio::time::Instant;

/// Interval for reporting persistent problems again, since Events expire after an hour.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1800);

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
    reported: HashSet<(Option<String>, WarningEvent)>,
    since: Instant,
}

impl WarningEventReporter {
    pub(crate) fn new(recorder: Recorder) -> Self {
        Self { recorder, reported: HashSet::new(), since: Instant::now() }
    }

    /// Records a Warning Event for each of the current configuration problems that has not been reported yet.
    pub(crate) fn report(&mut self, problems: Vec<(ObjectReference, WarningEvent)>) {
        let mut previous = std::mem::take(&mut self.reported);
        if self.since.elapsed() >= REPORT_INTERVAL {
            previous = HashSet::new();
            self.since = Instant::now();
        }
        for (object, problem) in problems {
            let key = (object.uid.clone(), problem.clone());
            if !previous.contains(&key) && !self.reported.contains(&key) {
                let WarningEvent { reason, message } = problem;
                self.recorder.record(EventRecord::new("ingress", object, Severity::Warning, reason, message));
            }
            self.reported.insert(key);
        }
    }
}
