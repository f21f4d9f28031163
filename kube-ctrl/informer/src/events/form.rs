//! Events as the API has them.

use super::Happening;
use super::memory::Entry;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use serde::Serialize;
use serde_json::{Value, json};

/// Longest note of an event in a series, in bytes.
const MAX_NOTE: usize = 1024;

/// Which of the API's two forms events are written in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// `v1`, with a count.
    Counted,
    /// `events.k8s.io/v1`, with a series.
    Series,
}

impl Form {
    /// Where events of a namespace are.
    pub(super) fn path(self, namespace: &str) -> String {
        match self {
            Self::Counted => format!("/api/v1/namespaces/{namespace}/events"),
            Self::Series => format!("/apis/events.k8s.io/v1/namespaces/{namespace}/events"),
        }
    }

    /// The text of an event that does not exist yet.
    pub(super) fn object(self, happening: &Happening, entry: &Entry) -> serde_json::Result<Vec<u8>> {
        match self {
            Self::Counted => serde_json::to_vec(&counted(happening, entry)),
            Self::Series => serde_json::to_vec(&in_series(happening, entry)),
        }
    }

    /// What has changed about one that does.
    pub(super) fn change(self, happening: &Happening, entry: &Entry) -> Value {
        match self {
            Self::Counted => {
                let mut change = json!({"count": entry.count, "lastTimestamp": seconds(entry.last)});
                if entry.combined {
                    change["message"] = message(happening, entry).into();
                }
                change
            }
            Self::Series => {
                json!({"series": {"count": entry.count, "lastObservedTime": MicroTime(entry.last)}})
            }
        }
    }
}

fn message(happening: &Happening, entry: &Entry) -> String {
    let prefix = if entry.combined { "(combined from similar events): " } else { "" };
    format!("{prefix}{}", happening.message)
}

/// Times of this form have no fractions.
fn seconds(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// A `v1` event. It borrows its words, for each pod's start brings four.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Counted<'a> {
    api_version: &'a str,
    kind: &'a str,
    metadata: Metadata<'a>,
    involved_object: &'a ObjectReference,
    r#type: &'a str,
    reason: &'a str,
    message: String,
    count: i32,
    first_timestamp: Time,
    last_timestamp: Time,
    source: Teller<'a>,
    reporting_component: &'a str,
    reporting_instance: &'a str,
}

#[derive(Serialize)]
struct Metadata<'a> {
    name: &'a str,
    namespace: &'a str,
}

#[derive(Serialize)]
struct Teller<'a> {
    component: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    host: &'a str,
}

fn counted<'a>(happening: &'a Happening, entry: &'a Entry) -> Counted<'a> {
    let Happening { component, instance, .. } = happening;
    Counted {
        api_version: "v1",
        kind: "Event",
        metadata: Metadata { name: &entry.name, namespace: happening.namespace() },
        involved_object: &happening.about,
        r#type: happening.severity.as_str(),
        reason: &happening.reason,
        message: message(happening, entry),
        count: entry.count,
        first_timestamp: seconds(entry.first),
        last_timestamp: seconds(entry.last),
        source: Teller { component, host: instance },
        reporting_component: component,
        reporting_instance: instance,
    }
}

fn in_series(happening: &Happening, entry: &Entry) -> Value {
    let mut event = json!({
        "apiVersion": "events.k8s.io/v1",
        "kind": "Event",
        "metadata": {"name": entry.name, "namespace": happening.namespace()},
        "action": happening.action,
        "eventTime": MicroTime(entry.first),
        "note": truncate(&happening.message),
        "reason": happening.reason,
        "regarding": happening.about,
        "related": happening.related,
        "reportingController": happening.component,
        "reportingInstance": happening.instance,
        "type": happening.severity.as_str(),
    });
    if entry.count > 1 {
        event["series"] = Form::Series.change(happening, entry)["series"].take();
    }
    event
}

/// Cuts a note to the length that the API accepts.
fn truncate(note: &str) -> String {
    const SUFFIX: &str = " ...";
    if note.len() <= MAX_NOTE {
        return note.to_owned();
    }
    let end = (0..=MAX_NOTE - SUFFIX.len()).rev().find(|end| note.is_char_boundary(*end));
    format!("{}{SUFFIX}", &note[..end.unwrap_or_default()])
}
