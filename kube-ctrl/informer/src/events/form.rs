//! Serializes events for the core `v1` and the `events.k8s.io/v1` API.

use super::EventRecord;
use super::correlator::CorrelatedEvent;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use serde::Serialize;
use serde_json::{Value, json};

/// The maximum length of the `note` of an `events.k8s.io` event, in bytes.
const MAX_NOTE_BYTES: usize = 1024;

/// The API that events are written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventApi {
    /// The core `v1` API, where repeats increment `count`.
    CoreEvent,
    /// The `events.k8s.io/v1` API, where repeats update `series`.
    Series,
}

impl EventApi {
    /// Returns the URL path of a namespace's events.
    pub(super) fn path(self, namespace: &str) -> String {
        match self {
            Self::CoreEvent => format!("/api/v1/namespaces/{namespace}/events"),
            Self::Series => format!("/apis/events.k8s.io/v1/namespaces/{namespace}/events"),
        }
    }

    /// Serializes the request body that creates an event.
    pub(super) fn create_body(
        self,
        event: &EventRecord,
        entry: &CorrelatedEvent,
    ) -> serde_json::Result<Vec<u8>> {
        match self {
            Self::CoreEvent => serde_json::to_vec(&core_event(event, entry)),
            Self::Series => serde_json::to_vec(&series_event(event, entry)),
        }
    }

    /// Returns the merge patch that updates an existing event for a repeat.
    pub(super) fn repeat_patch(self, event: &EventRecord, entry: &CorrelatedEvent) -> Value {
        match self {
            Self::CoreEvent => {
                let mut change =
                    json!({"count": entry.count, "lastTimestamp": truncate_to_seconds(entry.last)});
                if entry.combined {
                    change["message"] = message(event, entry).into();
                }
                change
            }
            Self::Series => json!({"series": EventSeries::of(entry)}),
        }
    }
}

fn message(event: &EventRecord, entry: &CorrelatedEvent) -> String {
    let prefix = if entry.combined { "(combined from similar events): " } else { "" };
    format!("{prefix}{}", event.message)
}

/// Truncates a time to whole seconds, the precision of core `v1` events.
fn truncate_to_seconds(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// A core `v1` Event for serialization. It borrows its strings, since every pod start produces four events.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CoreEvent<'a> {
    api_version: &'a str,
    kind: &'a str,
    metadata: EventMetadata<'a>,
    involved_object: &'a ObjectReference,
    r#type: &'a str,
    reason: &'a str,
    message: String,
    count: i32,
    first_timestamp: Time,
    last_timestamp: Time,
    source: EventSource<'a>,
    reporting_component: &'a str,
    reporting_instance: &'a str,
}

#[derive(Serialize)]
struct EventMetadata<'a> {
    name: &'a str,
    namespace: &'a str,
}

#[derive(Serialize)]
struct EventSource<'a> {
    component: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    host: &'a str,
}

fn core_event<'a>(event: &'a EventRecord, entry: &'a CorrelatedEvent) -> CoreEvent<'a> {
    let EventRecord { component, instance, .. } = event;
    CoreEvent {
        api_version: "v1",
        kind: "Event",
        metadata: EventMetadata { name: &entry.name, namespace: event.namespace() },
        involved_object: &event.about,
        r#type: event.severity.as_str(),
        reason: &event.reason,
        message: message(event, entry),
        count: entry.count,
        first_timestamp: truncate_to_seconds(entry.first),
        last_timestamp: truncate_to_seconds(entry.last),
        source: EventSource { component, host: instance },
        reporting_component: component,
        reporting_instance: instance,
    }
}

/// An `events.k8s.io/v1` Event for serialization.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SeriesEvent<'a> {
    action: &'a str,
    api_version: &'a str,
    event_time: MicroTime,
    kind: &'a str,
    metadata: EventMetadata<'a>,
    note: String,
    reason: &'a str,
    regarding: &'a ObjectReference,
    related: Option<&'a ObjectReference>,
    reporting_controller: &'a str,
    reporting_instance: &'a str,
    /// Set once the event has been repeated.
    #[serde(skip_serializing_if = "Option::is_none")]
    series: Option<EventSeries>,
    r#type: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventSeries {
    count: i32,
    last_observed_time: MicroTime,
}

impl EventSeries {
    fn of(entry: &CorrelatedEvent) -> Self {
        Self { count: entry.count, last_observed_time: MicroTime(entry.last) }
    }
}

fn series_event<'a>(event: &'a EventRecord, entry: &'a CorrelatedEvent) -> SeriesEvent<'a> {
    SeriesEvent {
        action: &event.action,
        api_version: "events.k8s.io/v1",
        event_time: MicroTime(entry.first),
        kind: "Event",
        metadata: EventMetadata { name: &entry.name, namespace: event.namespace() },
        note: truncate(&event.message),
        reason: &event.reason,
        regarding: &event.about,
        related: event.related.as_ref(),
        reporting_controller: &event.component,
        reporting_instance: &event.instance,
        series: if entry.count > 1 { Some(EventSeries::of(entry)) } else { None },
        r#type: event.severity.as_str(),
    }
}

/// Truncates a note to the length that the API accepts.
fn truncate(note: &str) -> String {
    const SUFFIX: &str = " ...";
    if note.len() <= MAX_NOTE_BYTES {
        return note.to_owned();
    }
    let end = note.floor_char_boundary(MAX_NOTE_BYTES - SUFFIX.len());
    format!("{}{SUFFIX}", &note[..end])
}
