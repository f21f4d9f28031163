//! Validates pod affinity, node affinity and topology spread constraints. `matchLabelKeys` is validated in
//! `label_keys`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{AtLeast, OneOfIfSet, Required, StrictFormat, Supported, With};
use super::{
    CompiledFieldRules, ErrorList, FieldConstraint, FieldPath, JsonLookupExt, each, items, label_selector,
    names, number, text,
};

const NODE_INCLUSION_POLICIES: &[&str] = &["Honor", "Ignore"];
const UNSATISFIABLE_ACTIONS: &[&str] = &["DoNotSchedule", "ScheduleAnyway"];
const WEIGHT: FieldConstraint = With(validate_weight);

static AFFINITY: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution", With(validate_node_selector)),
        ("nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[].weight", WEIGHT),
        (
            "nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[].preference",
            With(validate_preference),
        ),
        ("podAffinity.requiredDuringSchedulingIgnoredDuringExecution[]", With(validate_pod_affinity_term)),
        ("podAffinity.preferredDuringSchedulingIgnoredDuringExecution[].weight", WEIGHT),
        (
            "podAffinity.preferredDuringSchedulingIgnoredDuringExecution[].podAffinityTerm",
            With(validate_pod_affinity_term),
        ),
        (
            "podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[]",
            With(validate_pod_affinity_term),
        ),
        ("podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[].weight", WEIGHT),
        (
            "podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[].podAffinityTerm",
            With(validate_pod_affinity_term),
        ),
    ])
});

static SPREAD_CONSTRAINT: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("maxSkew", AtLeast(1, "must be greater than zero")),
        ("topologyKey", Required("can not be empty")),
        ("whenUnsatisfiable", Supported(UNSATISFIABLE_ACTIONS)),
        ("minDomains", AtLeast(1, "must be greater than zero")),
        ("nodeAffinityPolicy", OneOfIfSet(NODE_INCLUSION_POLICIES)),
        ("nodeTaintsPolicy", OneOfIfSet(NODE_INCLUSION_POLICIES)),
        ("labelSelector", With(label_selector)),
    ])
});

/// Validates a pod spec's `affinity`.
pub(super) fn validate_affinity(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    if let Some(affinity) = spec.field("affinity") {
        AFFINITY.apply(errors, affinity, &path.child("affinity"));
    }
}

fn validate_weight(errors: &mut ErrorList, weight: &Value, path: &FieldPath<'_>) {
    if weight.as_i64().is_some_and(|weight| !(1..=100).contains(&weight)) {
        errors.add(FieldError::invalid(path, weight.clone(), "must be in the range 1-100"));
    }
}

static POD_AFFINITY_TERM: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("labelSelector", With(label_selector)),
        ("namespaceSelector", With(label_selector)),
        ("namespaces", With(validate_namespaces)),
        ("topologyKey", Required("can not be empty")),
        ("topologyKey", StrictFormat(names::label_key)),
    ])
});

/// Validates a term's `namespaces`. As upstream, errors use the singular `namespace` and no index.
fn validate_namespaces(errors: &mut ErrorList, namespaces: &Value, path: &FieldPath<'_>) {
    for namespace in namespaces.as_array().into_iter().flatten() {
        let messages = names::dns1123_label(namespace.as_str().unwrap_or_default());
        errors.add_invalid(&path.with_name("namespace"), namespace, messages);
    }
}

fn validate_pod_affinity_term(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>) {
    POD_AFFINITY_TERM.apply(errors, term, path);
}

pub(super) fn validate_node_selector(errors: &mut ErrorList, selector: &Value, path: &FieldPath<'_>) {
    errors.require_items(selector, path, "nodeSelectorTerms", "must have at least one node selector term");
    for (path, term) in each(selector, path, "nodeSelectorTerms") {
        validate_required_term(errors, term, &path);
    }
}

fn validate_required_term(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>) {
    for (path, requirement) in each(term, path, "matchExpressions") {
        validate_match_expression(errors, requirement, &path);
        for (path, value) in each(requirement, &path, "values") {
            errors.add_invalid(&path, value, names::label_value(value.as_str().unwrap_or_default()));
        }
    }
    validate_match_fields(errors, term, path);
}

/// Validates a preferred node selector term. Unlike in a required term, its values need not be valid label values.
fn validate_preference(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>) {
    for (path, requirement) in each(term, path, "matchExpressions") {
        validate_match_expression(errors, requirement, &path);
    }
    validate_match_fields(errors, term, path);
}

/// Validates the operator, the number of values and the key of a requirement on node labels.
fn validate_match_expression(errors: &mut ErrorList, requirement: &Value, path: &FieldPath<'_>) {
    let count = items(requirement, "values").len();
    let values_path = path.child("values");
    match text(requirement, "operator") {
        "In" | "NotIn" if count == 0 => {
            let detail = "must be specified when `operator` is 'In' or 'NotIn'";
            errors.add(FieldError::required(values_path, detail));
        }
        "Exists" | "DoesNotExist" if count > 0 => {
            let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.add(FieldError::forbidden(values_path, detail));
        }
        "Gt" | "Lt" if count != 1 => {
            let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
            errors.add(FieldError::required(values_path, detail));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
        other => errors.add(invalid_operator_error(path, other)),
    }
    errors.check_format(path, "key", text(requirement, "key"), names::label_key);
}

/// Validates a term's `matchFields`, which can select nodes only by name.
fn validate_match_fields(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>) {
    for (path, requirement) in each(term, path, "matchFields") {
        let operator = text(requirement, "operator");
        if !matches!(operator, "In" | "NotIn") {
            errors.add(invalid_operator_error(&path, operator));
        } else if items(requirement, "values").len() != 1 {
            let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            errors.add(FieldError::required(path.child("values"), detail));
        }

        let key = text(requirement, "key");
        if key != "metadata.name" {
            errors.add(FieldError::invalid(path.child("key"), key, "not a valid field selector key"));
            continue;
        }
        for (path, name) in each(requirement, &path, "values") {
            errors.add_invalid(&path, name, names::dns1123_subdomain(name.as_str().unwrap_or_default()));
        }
    }
}

fn invalid_operator_error(path: &FieldPath<'_>, operator: &str) -> FieldError {
    FieldError::invalid(path.child("operator"), operator, "not a valid selector operator")
}

/// Validates a pod spec's `topologySpreadConstraints`.
pub(super) fn validate_topology_spread(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    // Of several duplicate constraints, all but the last are reported.
    let last_index_by_key: BTreeMap<_, usize> =
        items(spec, "topologySpreadConstraints").iter().map(constraint_key).zip(0..).collect();

    for (index, (path, constraint)) in each(spec, path, "topologySpreadConstraints").enumerate() {
        SPREAD_CONSTRAINT.apply(errors, constraint, &path);

        let (key, action) = constraint_key(constraint);
        if last_index_by_key.get(&(key, action)).is_some_and(|last| *last > index) {
            let path = format!("{path}.{{topologyKey, whenUnsatisfiable}}");
            errors.add(FieldError::duplicate(path, format!("{{{key}, {action}}}")));
        }
        if action != "DoNotSchedule"
            && let Some(min_domains) = number(constraint, "minDomains")
        {
            let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
            errors.add(FieldError::invalid(path.child("minDomains"), min_domains, detail));
        }
    }
}

/// Returns a constraint's `topologyKey` and `whenUnsatisfiable`, which together must be unique.
fn constraint_key(constraint: &Value) -> (&str, &str) {
    (text(constraint, "topologyKey"), text(constraint, "whenUnsatisfiable"))
}
