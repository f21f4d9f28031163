//! Events: what people are told about objects, as `kubectl describe` shows it.
//!
//! [`EventLog::counted`] writes them as controllers and node agents do. The same event again counts up the first one. From the tenth message
//! within ten minutes on that differs only in its words, one event stands for all further ones. Of what one component has to say about one
//! object, 25 events are written at once and one every five minutes after that; more are dropped. [`EventLog::in_series`] writes them as
//! schedulers do, where a series ends after six minutes of silence.
//!
//! What is remembered for this is bounded: the latest 3,072 to 4,096 of each, as numbers.

mod form;
mod latest;
mod log;
mod memory;
mod recorder;
#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::ObjectReference;
use std::borrow::Cow;
use tokio::time::Instant;

pub use log::EventLog;
pub use recorder::{EventWriter, Recorder};

/// One thing that happened to an object, or that was found out about it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Happening {
    /// The object that it is about.
    pub about: ObjectReference,
    /// Another object that has to do with it. Only series tell it.
    pub related: Option<ObjectReference>,
    /// Whether somebody should look.
    pub severity: Severity,
    /// Why, in a word for machines, such as `FailedCreate`.
    pub reason: Cow<'static, str>,
    /// What was done or tried, in a word for machines. Only series tell it, and they need it.
    pub action: Cow<'static, str>,
    /// What happened, for people.
    pub message: String,
    /// Who tells it, such as `kubelet`.
    pub component: Cow<'static, str>,
    /// Which one of them, such as the node's name; empty where there is one only.
    pub instance: Cow<'static, str>,
    /// When it happened, if that is not when it is recorded or written.
    pub at: Option<Instant>,
}

/// An event's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Severity {
    /// All is well.
    Normal,
    /// Somebody should look.
    Warning,
}

impl Severity {
    /// As events say it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

impl Happening {
    /// Something that a component has to say about an object.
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
            message: message.into(),
            component: component.into(),
            instance: Cow::Borrowed(""),
            at: None,
        }
    }

    /// Where its event is kept: with the object, or in `default` where that has no namespace.
    fn namespace(&self) -> &str {
        self.about.namespace.as_deref().filter(|namespace| !namespace.is_empty()).unwrap_or("default")
    }
}
