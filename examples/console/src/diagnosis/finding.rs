//! The result of a diagnosis.

use std::cmp::Reverse;

use serde::{Serialize, Serializer};

use super::kind::Kind;
use super::text::{printable, truncated};

/// The most characters of another component's message that a finding quotes.
const MAX_DETAIL_CHARS: usize = 600;

/// The severity of a finding, ordered from harmless to broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Severity {
    /// Verified to be healthy.
    Ok,
    /// Nothing is known to be wrong, but something could not be verified or is worth knowing.
    Info,
    /// In progress, degraded, or probably broken.
    Warning,
    /// Broken.
    Error,
}

/// A reference to an object, which the page shows as a link.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Link {
    pub(crate) group: String,
    pub(crate) kind: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Link {
    pub(crate) fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        Self {
            group: kind.group.into(),
            kind: kind.name.into(),
            namespace: namespace.into(),
            name: name.into(),
        }
    }
}

/// The container log that shows a failure.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct LogRef {
    pub(crate) container: String,
    /// Whether the failure is in the log of the instance before the current one.
    pub(crate) previous: bool,
}

/// A statement about an object's health, with its cause and remedy as far as they are known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Finding {
    pub(crate) severity: Severity,
    /// A clause, so that it can follow "because". It is serialized as a sentence.
    #[serde(serialize_with = "serialize_as_sentence")]
    pub(crate) text: String,
    pub(crate) remedy: Option<&'static str>,
    /// The object to look at next.
    pub(crate) object: Option<Link>,
    /// The log to look at, which belongs to `object`.
    pub(crate) log: Option<LogRef>,
    /// The last lines of that log.
    pub(crate) log_lines: Vec<String>,
    /// Whether a container fails one of its probes, or has not passed it yet.
    #[serde(skip)]
    pub(crate) is_about_probe: bool,
}

impl Finding {
    pub(crate) fn new(severity: Severity, text: impl Into<String>) -> Self {
        Self {
            severity,
            text: text.into(),
            remedy: None,
            object: None,
            log: None,
            log_lines: Vec::new(),
            is_about_probe: false,
        }
    }

    pub(crate) fn ok(text: impl Into<String>) -> Self {
        Self::new(Severity::Ok, text)
    }

    pub(crate) fn info(text: impl Into<String>) -> Self {
        Self::new(Severity::Info, text)
    }

    pub(crate) fn warning(text: impl Into<String>) -> Self {
        Self::new(Severity::Warning, text)
    }

    pub(crate) fn error(text: impl Into<String>) -> Self {
        Self::new(Severity::Error, text)
    }

    /// Reports that a check was skipped because `objects` cannot be read, for example without permission.
    pub(crate) fn unreadable(objects: &str) -> Self {
        Self::info(format!("{objects} cannot be read"))
    }

    /// Reports a healthy `state`, with the concern if there is one.
    pub(crate) fn healthy(state: &str, concern: Option<Self>) -> Self {
        match concern {
            Some(concern) => concern.despite(state),
            None => Self::ok(state),
        }
    }

    /// Appends a component's own message on one line, unless it is empty.
    pub(crate) fn detail(self, message: &str) -> Self {
        let words: Vec<&str> = message.split_whitespace().collect();
        if words.is_empty() {
            return self;
        }

        let message = truncated(words.join(" "), MAX_DETAIL_CHARS);
        Self { text: format!("{}: {message}", self.text), ..self }
    }

    pub(crate) fn remedy(self, remedy: &'static str) -> Self {
        Self { remedy: Some(remedy), ..self }
    }

    /// Sets the object to look at, unless a deeper cause has set one.
    pub(crate) fn about(self, link: Link) -> Self {
        Self { object: self.object.or(Some(link)), ..self }
    }

    pub(crate) fn about_probe(self) -> Self {
        Self { is_about_probe: true, ..self }
    }

    /// Presents this finding as the cause of `effect`.
    pub(crate) fn causing(self, effect: &str) -> Self {
        Self { text: format!("{effect}, because {}", self.text), ..self }
    }

    /// Presents this finding as a reservation about something that looks healthy.
    pub(crate) fn despite(self, state: &str) -> Self {
        Self { text: format!("{state}, but {}", self.text), ..self }
    }

    /// Appends a second finding that may explain this one.
    pub(crate) fn with_hint(self, hint: Option<Self>) -> Self {
        let Some(hint) = hint else { return self };
        let text = format!("{}; {}", self.text.trim_end_matches('.'), hint.text);
        Self { text, remedy: self.remedy.or(hint.remedy), ..self }
    }

    pub(crate) fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    pub(crate) fn sentence(&self) -> String {
        to_sentence(&self.text)
    }
}

/// Returns the first of the most severe findings.
pub(super) fn worst(findings: impl IntoIterator<Item = Finding>) -> Option<Finding> {
    // `max_by_key` would return the last one.
    findings.into_iter().min_by_key(|finding| Reverse(finding.severity))
}

fn serialize_as_sentence<S: Serializer>(clause: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&to_sentence(clause))
}

fn to_sentence(clause: &str) -> String {
    let mut sentence = format!("{}.", clause.trim_end_matches(['.', ':', ' ']));
    if let Some(first_letter) = sentence.get_mut(..1) {
        first_letter.make_ascii_uppercase();
    }
    printable(&sentence)
}
