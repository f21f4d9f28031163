//! Interprets the API server's response to a write.
//!
//! The server answers as upstream's does. Where upstream gives a field only within the text of a message, it is parsed
//! from there, by a function that lives next to the code that writes the message.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Status, StatusCause};
use kube_api::bytes::Bytes;
use kube_api::http::Response;
use kube_api::internal::is_pod_security_violation;
use kube_api::kinds::{Kind, Kinds};
use kube_api::{Level, http};
use kube_api_schema::schema::CheckError;
use serde_json::Value;

use super::misspelling::is_misspelt_group;
use super::{Severity, object};

const UNKNOWN_FIELD: &str = "unknown field";

/// The API server's answer for one object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// The errors and the warnings, and what was left unchecked.
    pub messages: Vec<Message>,
    /// The admitted object as JSON.
    body: Option<Bytes>,
    /// Whether the object passed validation and admission, but its name is taken.
    pub(super) already_exists: bool,
}

/// A message about an object.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The consequence for the verdict.
    pub severity: Severity,
    /// The path of the field. Empty if the message is about the whole object.
    pub field: String,
    /// The text, without the field.
    pub text: String,
}

impl Message {
    pub(super) fn new(severity: Severity, field: impl Into<String>, text: impl Into<String>) -> Self {
        Self { severity, field: field.into(), text: text.into() }
    }

    pub(super) fn error(field: impl Into<String>, text: impl Into<String>) -> Self {
        Self::new(Severity::Error, field, text)
    }

    pub(super) fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

impl Verdict {
    /// Returns whether the object was rejected.
    pub fn has_errors(&self) -> bool {
        self.messages.iter().any(Message::is_error)
    }

    /// Returns the object with its defaults and mutations, if it was admitted. An object whose only errors are unknown
    /// fields is admitted without them.
    pub fn object(&self) -> Option<Value> {
        serde_json::from_slice(self.body.as_ref()?).ok()
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.body.is_some() || self.already_exists
    }

    pub(super) fn has_unknown_fields(&self) -> bool {
        self.messages.iter().any(|message| message.text == UNKNOWN_FIELD)
    }

    pub(super) fn of_message(message: Message) -> Self {
        Self { messages: vec![message], ..Self::default() }
    }

    pub(super) fn of_response(response: Response<Bytes>, kind: &Kind, sent: &Value) -> Self {
        let warnings = response.headers().get_all(http::header::WARNING).iter().filter_map(parse_warning);
        let mut verdict = Self { messages: warnings.collect(), ..Self::default() };

        if response.status().is_success() {
            verdict.body = Some(response.into_body());
        } else {
            // A body that is no Status still gives an error, although one without text.
            let status: Status = serde_json::from_slice(response.body()).unwrap_or_default();
            if status.reason.as_deref() == Some("AlreadyExists") {
                verdict.already_exists = true;
            } else {
                verdict.messages.extend(status_errors(&status, kind, sent));
            }
        }

        // Pod Security names no field, so its messages point at the pod spec.
        for message in &mut verdict.messages {
            if is_pod_security_violation(&message.text) {
                message.field = object::pod_spec_path(sent).unwrap_or_default().to_owned();
            }
        }
        verdict
    }

    /// Judges an object whose kind is not served. It is an error unless a missing CRD may provide the kind.
    pub(super) fn of_unknown_kind(sent: &Value, served: &Kinds, level: Level) -> Self {
        Self::of_message(explain_unknown_kind(sent, served, level))
    }
}

fn explain_unknown_kind(sent: &Value, served: &Kinds, level: Level) -> Message {
    let api_version = object::text(sent, "/apiVersion");
    let (group, name) = object::group_kind(sent);
    let no_match = format!("no matches for kind {name:?} in version {api_version:?}");

    let other_level =
        Level::ALL.iter().find(|other| Kinds::at(**other).of_object(api_version, name).is_some());
    if let Some(other) = other_level {
        return Message::error("apiVersion", format!("{no_match}: it is in Kubernetes {other}"));
    }

    // A custom kind may have the name of a built-in one, so only its own group can have its successor.
    let is_built_in = is_meant_as_built_in(group, name, served, level);
    let successor = served.iter().find(|kind| kind.kind == name && (is_built_in || kind.group == group));
    if let Some(successor) = successor {
        return Message::error("apiVersion", format!("{no_match}: use {}", successor.api_version()));
    }

    if is_built_in {
        return Message::error("kind", no_match);
    }
    Message::new(
        Severity::Unchecked,
        "kind",
        format!("the input has no valid CRD for {name} in {api_version}"),
    )
}

/// Returns whether a kind that is not served cannot be a custom resource.
fn is_meant_as_built_in(group: &str, name: &str, served: &Kinds, level: Level) -> bool {
    // The group of a CRD must have a dot.
    let built_in = Kinds::at(level);
    if !group.contains('.') || built_in.iter().any(|kind| kind.group == group) {
        return true;
    }

    // A group that the input defines is no typo.
    let is_served = served.iter().any(|kind| kind.group == group);
    !is_served && built_in.iter().any(|kind| kind.kind == name && is_misspelt_group(group, &kind.group))
}

/// Parses a `Warning` header of the form `299 - "text"`, where the text may start with a field.
fn parse_warning(header: &http::HeaderValue) -> Option<Message> {
    let quoted = header.as_bytes().strip_prefix(b"299 - ")?;
    let text: String = serde_json::from_slice(quoted).ok()?;

    match text.split_once(": ") {
        Some((field, rest)) if is_field_path(field) => Some(Message::new(Severity::Warning, field, rest)),
        _ => Some(Message::new(Severity::Warning, "", text)),
    }
}

fn is_field_path(text: &str) -> bool {
    !text.contains(' ') && (text == "spec" || text.contains(['.', '[']))
}

/// Returns the errors in the Status of a rejected request.
fn status_errors(status: &Status, kind: &Kind, sent: &Value) -> Vec<Message> {
    // Validation gives one cause for each field.
    let causes = status.details.as_ref().and_then(|details| details.causes.as_deref()).unwrap_or_default();
    if !causes.is_empty() {
        return causes.iter().map(cause_error).collect();
    }

    let text = status.message.as_deref().unwrap_or_default();
    if let Some(cause) = CheckError::parse_cause(text, &kind.kind, &kind.version) {
        return decoding_errors(cause, kind, sent);
    }

    // Admission starts its message with the object, which a finding names anyway.
    let cause = text.split_once(" is forbidden: ").map_or(text, |(_, cause)| cause);
    vec![Message::error("", cause)]
}

fn cause_error(cause: &StatusCause) -> Message {
    // Go prints an absent field path as `<nil>`.
    let field = cause.field.as_deref().filter(|field| *field != "<nil>");
    Message::error(field.unwrap_or_default(), cause.message.as_deref().unwrap_or_default())
}

fn decoding_errors(cause: &str, kind: &Kind, sent: &Value) -> Vec<Message> {
    match CheckError::parse_unknown_fields(cause) {
        Some(paths) => paths.into_iter().map(|path| Message::error(path, UNKNOWN_FIELD)).collect(),
        None => vec![Message::error(first_mismatch(kind, sent), cause)],
    }
}

/// Returns the path of the first value that the decoder rejects. Its message, like Go's, has no exact path.
fn first_mismatch(kind: &Kind, sent: &Value) -> String {
    let mismatches = kind.schema.coerce(&mut sent.clone());
    mismatches.into_iter().next().map(|(path, _)| path).unwrap_or_default()
}
