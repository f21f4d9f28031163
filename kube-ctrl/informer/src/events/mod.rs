//! Records Kubernetes events, which `kubectl describe` shows.
//!
//! [`EventLog::counted`] writes events as controllers and kubelets do. A repeated event increments the count
//! of the first. From the tenth event within ten minutes that differs only in its message, further ones are
//! aggregated into one. Per component and object, the rate limit is a burst of 25 events and then one every
//! five minutes; the rest are dropped. [`EventLog::in_series`] writes events as schedulers do; a series ends
//! after six minutes without a repeat.
//!
//! The correlation caches are bounded: each keeps the 3,072 to 4,096 most recently used entries, keyed by hash.

mod correlator;
mod form;
mod log;
mod lru;
mod recorder;
#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::ObjectReference;
use std::borrow::Cow;
use tokio::time::Instant;

pub use log::EventLog;
pub use recorder::{EventWriter, Recorder};

/// A Kubernetes event to record about an object.
#[doc(alias = "Event")]
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct EventRecord {
    /// The object that the event is about.
    pub about: ObjectReference,
    /// A secondary object. Written only to `events.k8s.io` events.
    pub related: Option<ObjectReference>,
    /// The event's type: `Normal` or `Warning`.
    pub severity: Severity,
    /// The machine-readable reason, such as `FailedCreate`.
    pub reason: Cow<'static, str>,
    /// The machine-readable action that was taken or attempted. Written only to `events.k8s.io` events, which require
    /// it.
    pub action: Cow<'static, str>,
    /// The human-readable message.
    pub message: String,
    /// The reporting component, such as `kubelet`.
    pub component: Cow<'static, str>,
    /// The reporting instance, such as the node's name; empty if there is only one.
    pub instance: Cow<'static, str>,
    /// The time of the occurrence, if it differs from the time at which the event is recorded or written.
    pub at: Option<Instant>,
}

/// The type of a Kubernetes Event.
#[doc(alias = "EventType")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Severity {
    /// An informational event about normal operation.
    Normal,
    /// An event about a problem that may need attention.
    Warning,
}

impl Severity {
    /// The value of an event's `type` field.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

impl EventRecord {
    /// Creates an event that a component reports about an object.
    pub fn new(
        component: impl Into<Cow<'static, str>>,
        about: ObjectReference,
        severity: Severity,
        reason: impl Into<Cow<'static, str>>,
        message: impl Into<String>,
    ) -> Self {
        Self {
            about,
            related: None,
            severity,
            reason: reason.into(),
            action: Cow::Borrowed(""),
            message: kube_shared_base::plain_message(&message.into()).into_owned(),
            component: component.into(),
            instance: Cow::Borrowed(""),
            at: None,
        }
    }

    /// Returns the Event's namespace: the involved object's, or `default` for a cluster-scoped object.
    fn namespace(&self) -> &str {
        self.about.namespace.as_deref().filter(|namespace| !namespace.is_empty()).unwrap_or("default")
    }
}
