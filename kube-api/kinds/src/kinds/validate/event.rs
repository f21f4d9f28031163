//! Validates Events of core `v1` and `events.k8s.io/v1`. Errors use the core `v1` field names.

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value};

use super::check::FieldConstraint::{Immutable, Include, ReportAs, Required, StrictFormat, When, With};
use super::{ErrorList, FieldPath, FieldRule, has, is_new, names, text};

/// The checks for a core `v1` Event, which is barely validated unless it has an `eventTime`.
pub(super) const CORE_EVENT: &[FieldRule] = &[
    ("", With(validate_namespace)),
    (
        "",
        When(
            has_event_time,
            &[
                ("reportingComponent", Include(REPORTER)),
                ("", Include(WITH_EVENT_TIME)),
                ("message", With(validate_max_len::<MAX_MESSAGE_BYTES>)),
            ],
        ),
    ),
];

/// The checks for an `events.k8s.io/v1` Event, in which only `series` is mutable.
pub(super) const EVENTS_V1_EVENT: &[FieldRule] = &[
    ("", With(validate_namespace)),
    ("", When(has_event_time, &[("reportingController", Include(REPORTER)), ("", Include(WITH_EVENT_TIME))])),
    (
        "",
        When(has_event_time, &[("note", ReportAs("message", &With(validate_max_len::<MAX_MESSAGE_BYTES>)))]),
    ),
    ("series.count", With(validate_series_count)),
    ("series.lastObservedTime", Required("")),
    ("", When(is_new, ON_CREATE)),
    ("regarding", ReportAs("involvedObject", &Immutable)),
    ("reason", Immutable),
    ("note", ReportAs("message", &Immutable)),
    ("deprecatedSource", ReportAs("source", &Immutable)),
    ("deprecatedFirstTimestamp", ReportAs("firstTimestamp", &Immutable)),
    ("deprecatedLastTimestamp", ReportAs("lastTimestamp", &Immutable)),
    ("deprecatedCount", ReportAs("count", &Immutable)),
    ("type|eventTime|action|related|reportingController|reportingInstance", Immutable),
];

const MAX_MESSAGE_BYTES: usize = 1024;
/// The maximum length of `reportingInstance`, `action` and `reason`.
const MAX_IDENTIFIER_BYTES: usize = 128;

const REPORTER: &[FieldRule] = &[("", Required("")), ("", StrictFormat(names::label_key))];
const WITH_EVENT_TIME: &[FieldRule] = &[(
    "reportingInstance|action|reason",
    Include(&[("", Required("")), ("", With(validate_max_len::<MAX_IDENTIFIER_BYTES>))]),
)];
const ON_CREATE: &[FieldRule] = &[
    ("eventTime", Required("")),
    ("", With(validate_event_type)),
    ("deprecatedFirstTimestamp", ReportAs("firstTimestamp", &With(validate_unset))),
    ("deprecatedLastTimestamp", ReportAs("lastTimestamp", &With(validate_unset))),
    ("deprecatedCount", ReportAs("count", &With(validate_unset))),
    ("deprecatedSource", ReportAs("source", &With(validate_unset))),
];

fn has_event_time(event: &Value) -> bool {
    has(event, "eventTime")
}

fn validate_namespace(errors: &mut ErrorList, event: &Value, path: &FieldPath<'_>) {
    // `regarding` is the `events.k8s.io/v1` name of `involvedObject`.
    let object = event.get("regarding").unwrap_or(&event["involvedObject"]);
    let object_namespace = text(object, "namespace");
    let event_namespace = text(&event["metadata"], "namespace");
    if event_namespace.is_empty() {
        // There is nothing to compare, and a missing namespace is an error of the metadata.
        return;
    }

    // An `eventTime` marks an Event from the newer API, which need not be in its object's namespace. A
    // cluster-scoped object has no namespace, so its Events go to `default`, or with that API to `kube-system`.
    let is_cluster_scoped = object_namespace.is_empty();
    let is_valid = if is_cluster_scoped {
        event_namespace == "default" || (event_namespace == "kube-system" && has_event_time(event))
    } else {
        object_namespace == event_namespace || has_event_time(event)
    };
    if !is_valid {
        let path = path.child("involvedObject.namespace");
        errors.invalid(&path, object_namespace, "does not match event.namespace");
    }
}

fn validate_max_len<const MAX: usize>(errors: &mut ErrorList, value: &Value, path: &FieldPath<'_>) {
    if value.as_str().is_some_and(|value| value.len() > MAX) {
        errors.add(FieldError::invalid(path, "", format!("can have at most {MAX} characters")));
    }
}

fn validate_series_count(errors: &mut ErrorList, count: &Value, path: &FieldPath<'_>) {
    errors.ensure(path, "", count.as_i64() >= Some(2), "should be at least 2");
}

fn validate_event_type(errors: &mut ErrorList, event: &Value, path: &FieldPath<'_>) {
    let ty = text(event, "type");
    if !matches!(ty, "Normal" | "Warning") {
        errors.add(FieldError::invalid(path.child("type"), "", format!("has invalid value: {ty}")));
    }
}

fn validate_unset(errors: &mut ErrorList, value: &Value, path: &FieldPath<'_>) {
    // This runs only for a value that is present. `deprecatedSource` is a struct, so `{}` still counts as unset.
    errors.ensure(path, "", value.as_object().is_some_and(Map::is_empty), "needs to be unset");
}
