//! Events, in both of their forms. Complaints use the names of the older one.

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value};

use super::check::Check::{Called, Immutable, Like, Required, Text, When, With};
use super::{Errors, Line, Path, has, is_new, names, text};

/// `v1`: anything goes, unless it has the exact time of the newer form.
pub(super) const COUNTED: &[Line] = &[
    ("", With(namespace)),
    (
        "",
        When(
            is_timed,
            &[("reportingComponent", Like(REPORTER)), ("", Like(TIMED)), ("message", With(short::<1024>))],
        ),
    ),
];

/// `events.k8s.io/v1`: all that changes is how often it happened.
pub(super) const IN_SERIES: &[Line] = &[
    ("", With(namespace)),
    ("", When(is_timed, &[("reportingController", Like(REPORTER)), ("", Like(TIMED))])),
    ("", When(is_timed, &[("note", Called("message", &With(short::<1024>)))])),
    ("series.count", With(repeated)),
    ("series.lastObservedTime", Required("")),
    ("", When(is_new, NEW)),
    ("regarding", Called("involvedObject", &Immutable)),
    ("reason", Immutable),
    ("note", Called("message", &Immutable)),
    ("deprecatedSource", Called("source", &Immutable)),
    ("deprecatedFirstTimestamp", Called("firstTimestamp", &Immutable)),
    ("deprecatedLastTimestamp", Called("lastTimestamp", &Immutable)),
    ("deprecatedCount", Called("count", &Immutable)),
    ("type|eventTime|action|related|reportingController|reportingInstance", Immutable),
];

const REPORTER: &[Line] = &[("", Required("")), ("", Text(names::label_key))];
const TIMED: &[Line] =
    &[("reportingInstance|action|reason", Like(&[("", Required("")), ("", With(short::<128>))]))];
const NEW: &[Line] = &[
    ("eventTime", Required("")),
    ("", With(severity)),
    ("deprecatedFirstTimestamp", Called("firstTimestamp", &With(unset))),
    ("deprecatedLastTimestamp", Called("lastTimestamp", &With(unset))),
    ("deprecatedCount", Called("count", &With(unset))),
    ("deprecatedSource", Called("source", &With(unset))),
];

fn is_timed(event: &Value) -> bool {
    has(event, "eventTime")
}

fn namespace(errors: &mut Errors, event: &Value, path: &Path<'_>) {
    let about = text(event.get("regarding").unwrap_or(&event["involvedObject"]), "namespace");
    let fits = match (about, text(&event["metadata"], "namespace")) {
        (_, "") | ("", "default") => true,
        ("", own) => own == "kube-system" && is_timed(event),
        (about, own) => about == own || is_timed(event),
    };
    errors.must(&path.to("involvedObject.namespace"), about, fits, "does not match event.namespace");
}

fn short<const MOST: usize>(errors: &mut Errors, words: &Value, path: &Path<'_>) {
    if words.as_str().is_some_and(|words| words.len() > MOST) {
        errors.add(FieldError::invalid(path, "", format!("can have at most {MOST} characters")));
    }
}

fn repeated(errors: &mut Errors, count: &Value, path: &Path<'_>) {
    errors.must(path, "", count.as_i64() >= Some(2), "should be at least 2");
}

fn severity(errors: &mut Errors, event: &Value, path: &Path<'_>) {
    let ty = text(event, "type");
    if !matches!(ty, "Normal" | "Warning") {
        errors.add(FieldError::invalid(path.to("type"), "", format!("has invalid value: {ty}")));
    }
}

fn unset(errors: &mut Errors, value: &Value, path: &Path<'_>) {
    errors.must(path, "", value.as_object().is_some_and(Map::is_empty), "needs to be unset");
}
