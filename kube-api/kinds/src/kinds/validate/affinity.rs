//! Where pods want to be: affinity, and how they spread. What their terms match by is checked in `label_keys`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{AtLeast, Known, Required, Supported, Text, With};
use super::{Check, Checks, Errors, Path, Reach, each, items, label_selector, names, number, text};

const POLICIES: &[&str] = &["Honor", "Ignore"];
const ACTIONS: &[&str] = &["DoNotSchedule", "ScheduleAnyway"];
const WEIGHT: Check = With(weight);

static AFFINITY: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution", With(node_selector)),
        ("nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[].weight", WEIGHT),
        ("nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[].preference", With(preference)),
        ("podAffinity.requiredDuringSchedulingIgnoredDuringExecution[]", With(term)),
        ("podAffinity.preferredDuringSchedulingIgnoredDuringExecution[].weight", WEIGHT),
        ("podAffinity.preferredDuringSchedulingIgnoredDuringExecution[].podAffinityTerm", With(term)),
        ("podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[]", With(term)),
        ("podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[].weight", WEIGHT),
        ("podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[].podAffinityTerm", With(term)),
    ])
});

static SPREAD: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("maxSkew", AtLeast(1, "must be greater than zero")),
        ("topologyKey", Required("can not be empty")),
        ("whenUnsatisfiable", Supported(ACTIONS)),
        ("minDomains", AtLeast(1, "must be greater than zero")),
        ("nodeAffinityPolicy", Known(POLICIES)),
        ("nodeTaintsPolicy", Known(POLICIES)),
        ("labelSelector", With(label_selector)),
    ])
});

/// The affinity of a pod's specification.
pub(super) fn affinity(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    if let Some(affinity) = spec.field("affinity") {
        AFFINITY.apply(errors, affinity, &path.to("affinity"));
    }
}

fn weight(errors: &mut Errors, weight: &Value, path: &Path<'_>) {
    if weight.as_i64().is_some_and(|weight| !(1..=100).contains(&weight)) {
        errors.add(FieldError::invalid(path, weight.clone(), "must be in the range 1-100"));
    }
}

static TERM: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("labelSelector", With(label_selector)),
        ("namespaceSelector", With(label_selector)),
        ("namespaces", With(namespaces)),
        ("topologyKey", Required("can not be empty")),
        ("topologyKey", Text(names::label_key)),
    ])
});

/// Upstream's complaints name no element, and the list in the singular.
fn namespaces(errors: &mut Errors, namespaces: &Value, path: &Path<'_>) {
    for namespace in namespaces.as_array().into_iter().flatten() {
        let complaints = names::dns1123_label(namespace.as_str().unwrap_or_default());
        errors.complaints(&path.called("namespace"), namespace, complaints);
    }
}

fn term(errors: &mut Errors, term: &Value, path: &Path<'_>) {
    TERM.apply(errors, term, path);
}

pub(super) fn node_selector(errors: &mut Errors, selector: &Value, path: &Path<'_>) {
    if items(selector, "nodeSelectorTerms").is_empty() {
        let detail = "must have at least one node selector term";
        errors.add(FieldError::required(path.to("nodeSelectorTerms"), detail));
    }
    for (path, term) in each(selector, path, "nodeSelectorTerms") {
        node_term(errors, term, &path, true);
    }
}

fn preference(errors: &mut Errors, term: &Value, path: &Path<'_>) {
    node_term(errors, term, path, false);
}

/// `strict`: values must be such that a node's label can have them.
fn node_term(errors: &mut Errors, term: &Value, path: &Path<'_>, strict: bool) {
    for (path, demand) in each(term, path, "matchExpressions") {
        let count = items(demand, "values").len();
        let values = || path.to("values");
        match text(demand, "operator") {
            "In" | "NotIn" if count == 0 => {
                let detail = "must be specified when `operator` is 'In' or 'NotIn'";
                errors.add(FieldError::required(values(), detail));
            }
            "Exists" | "DoesNotExist" if count > 0 => {
                let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.add(FieldError::forbidden(values(), detail));
            }
            "Gt" | "Lt" if count != 1 => {
                let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                errors.add(FieldError::required(values(), detail));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            other => errors.add(no_operator(&path, other)),
        }
        errors.format(&path, "key", text(demand, "key"), names::label_key);
        for (path, value) in each(demand, &path, "values").filter(|_| strict) {
            errors.complaints(&path, value, names::label_value(value.as_str().unwrap_or_default()));
        }
    }
    for (path, demand) in each(term, path, "matchFields") {
        let (operator, key) = (text(demand, "operator"), text(demand, "key"));
        if !matches!(operator, "In" | "NotIn") {
            errors.add(no_operator(&path, operator));
        } else if items(demand, "values").len() != 1 {
            let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            errors.add(FieldError::required(path.to("values"), detail));
        }
        if key != "metadata.name" {
            errors.add(FieldError::invalid(path.to("key"), key, "not a valid field selector key"));
            continue;
        }
        for (path, name) in each(demand, &path, "values") {
            errors.complaints(&path, name, names::dns1123_subdomain(name.as_str().unwrap_or_default()));
        }
    }
}

fn no_operator(path: &Path<'_>, operator: &str) -> FieldError {
    FieldError::invalid(path.to("operator"), operator, "not a valid selector operator")
}

/// How the pods of a specification spread.
pub(super) fn spread(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    // Of several that are alike, all but the last are complained about.
    let last: BTreeMap<_, usize> =
        items(spec, "topologySpreadConstraints").iter().map(spreads).zip(0..).collect();
    for (at, (path, constraint)) in each(spec, path, "topologySpreadConstraints").enumerate() {
        SPREAD.apply(errors, constraint, &path);
        let (key, action) = spreads(constraint);
        if last.get(&(key, action)).is_some_and(|last| *last > at) {
            let path = format!("{path}.{{topologyKey, whenUnsatisfiable}}");
            errors.add(FieldError::duplicate(path, format!("{{{key}, {action}}}")));
        }
        if let Some(least) = number(constraint, "minDomains").filter(|_| action != "DoNotSchedule") {
            let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
            errors.add(FieldError::invalid(path.to("minDomains"), least, detail));
        }
    }
}

/// Over what, and how strictly.
fn spreads(constraint: &Value) -> (&str, &str) {
    (text(constraint, "topologyKey"), text(constraint, "whenUnsatisfiable"))
}
