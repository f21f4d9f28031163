//! Validates FlowSchemas and PriorityLevelConfigurations (API Priority and Fairness).

use kube_api_schema::field::{FieldError, not_supported_struct};
use serde_json::Value;

use super::check::FieldConstraint::{Format, Required, With};
use super::{ErrorList, FieldPath, FieldRule, SPEC, each, has_items, is_true, items, names, number, text};

const VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const MAX_QUEUES: i64 = 10_000_000;
const MAX_PRECEDENCE: i64 = 10_000;
/// The number of hash bits available for shuffle sharding requests onto queues.
const HASH_BITS: f64 = 60.0;
/// Each FlowSchema subject kind, with the field that describes the subject.
const SUBJECT_FIELDS: [(&str, &str); 3] =
    [("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];

pub(super) const FLOW_SCHEMA: &[FieldRule] = &[
    ("", With(validate_matching_precedence)),
    ("spec!.distinguisherMethod", With(validate_distinguisher_method)),
    ("spec!.priorityLevelConfiguration!.name", Required("must reference a priority level")),
    ("spec!.priorityLevelConfiguration!.name", Format(names::dns1123_subdomain)),
    ("spec!.rules[]", With(validate_rule)),
];

pub(super) const PRIORITY_LEVEL: &[FieldRule] = &[("", With(validate_priority_level))];

fn validate_matching_precedence(errors: &mut ErrorList, schema: &Value, _: &FieldPath<'_>) {
    let path = &SPEC.child("matchingPrecedence");
    let precedence = number(&schema["spec"], "matchingPrecedence").unwrap_or_default();
    if precedence <= 0 {
        errors.invalid(path, precedence, "must be a positive value");
    } else if precedence > MAX_PRECEDENCE {
        errors.invalid(path, precedence, &format!("must not be greater than {MAX_PRECEDENCE}"));
    } else if precedence == 1 && text(&schema["metadata"], "name") != "exempt" {
        errors.invalid(path, precedence, "only the schema named 'exempt' may have matchingPrecedence 1");
    }
}

fn validate_distinguisher_method(errors: &mut ErrorList, method: &Value, path: &FieldPath<'_>) {
    const TYPES: &[&str] = &["ByNamespace", "ByUser"];
    if !TYPES.contains(&text(method, "type")) {
        errors.add(not_supported_struct(path.child("type"), &["type"], method, TYPES));
    }
}

fn validate_rule(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    errors.require_items(rule, path, "subjects", "subjects must contain at least one value");
    for (path, subject) in each(rule, path, "subjects") {
        validate_subject(errors, subject, &path);
    }

    if !has_items(rule, "resourceRules") && !has_items(rule, "nonResourceRules") {
        let detail = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.add(FieldError::required(path, detail));
    }
    for (path, resource_rule) in each(rule, path, "resourceRules") {
        validate_resource_rule(errors, resource_rule, &path);
    }
    for (path, non_resource_rule) in each(rule, path, "nonResourceRules") {
        validate_non_resource_rule(errors, non_resource_rule, &path);
    }
}

/// Validates that a subject sets the field for its `kind`, and no other.
fn validate_subject(errors: &mut ErrorList, subject: &Value, path: &FieldPath<'_>) {
    let selected_kind = text(subject, "kind");
    let kinds = SUBJECT_FIELDS.map(|(kind, _)| kind);
    if !kinds.contains(&selected_kind) {
        errors.add(FieldError::not_supported(path.child("kind"), selected_kind, &kinds));
        return;
    }

    for (kind, field) in SUBJECT_FIELDS {
        let path = path.child(field);
        match subject.get(field) {
            Some(details) if kind == selected_kind => {
                errors.required(details, &path, "name");
                if kind == "ServiceAccount" {
                    validate_service_account(errors, details, &path);
                }
            }
            None if kind == selected_kind => {
                let detail = format!("{field} is required when subject kind is '{kind}'");
                errors.add(FieldError::required(path, detail));
            }
            Some(_) => {
                let detail = format!("{field} is forbidden when subject kind is not '{kind}'");
                errors.add(FieldError::forbidden(path, detail));
            }
            None => {}
        }
    }
}

fn validate_service_account(errors: &mut ErrorList, account: &Value, path: &FieldPath<'_>) {
    let name = text(account, "name");
    if !name.is_empty() && name != "*" {
        errors.check_format(path, "name", name, names::dns1123_subdomain);
    }

    let namespace = text(account, "namespace");
    if namespace.is_empty() {
        let detail = "must specify namespace for service account";
        errors.add(FieldError::required(path.child("namespace"), detail));
    } else {
        errors.check_format(path, "namespace", namespace, names::dns1123_label);
    }
}

fn has_wildcard(rule: &Value, key: &str) -> bool {
    items(rule, key).iter().any(|item| item == "*")
}

fn validate_verbs(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    errors.require_items(rule, path, "verbs", "verbs must contain at least one value");

    let verbs = items(rule, "verbs");
    if has_wildcard(rule, "verbs") {
        errors.wildcard_alone(rule, path, "verbs", "verbs");
    } else if !verbs.iter().all(|verb| VERBS.contains(&verb.as_str().unwrap_or_default())) {
        errors.add(FieldError::not_supported(path.child("verbs"), verbs.to_vec(), VERBS));
    }
}

fn validate_resource_rule(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    validate_verbs(errors, rule, path);

    errors.require_items(rule, path, "apiGroups", "resource rules must supply at least one api group");
    errors.wildcard_alone(rule, path, "apiGroups", "api groups");

    errors.require_items(rule, path, "resources", "resource rules must supply at least one resource");
    errors.wildcard_alone(rule, path, "resources", "resources");

    if !is_true(rule, "clusterScope") {
        let detail = "resource rules that are not cluster scoped must supply at least one namespace";
        errors.require_items(rule, path, "namespaces", detail);
    }
    if has_wildcard(rule, "namespaces") {
        errors.wildcard_alone(rule, path, "namespaces", "namespaces");
        return;
    }
    for (path, namespace) in each(rule, path, "namespaces") {
        for message in names::dns1123_label(namespace.as_str().unwrap_or_default()) {
            let detail = format!("each member of this list must be '*' or a DNS-1123 label; {message}");
            errors.invalid(&path, namespace, &detail);
        }
    }
}

fn validate_non_resource_rule(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    validate_verbs(errors, rule, path);

    errors.require_items(rule, path, "nonResourceURLs", "nonResourceURLs must contain at least one value");
    if has_wildcard(rule, "nonResourceURLs") {
        errors.wildcard_alone(rule, path, "nonResourceURLs", "non-resource URLs");
        return;
    }
    for (path, url) in each(rule, path, "nonResourceURLs") {
        let url = url.as_str().unwrap_or_default();
        if let Some(detail) = non_resource_url_error(url) {
            errors.invalid(&path, url, detail);
        }
    }
}

/// Returns the error message if `url` is not a path with an optional trailing `/*`.
fn non_resource_url_error(url: &str) -> Option<&'static str> {
    if url.is_empty() {
        Some("must not be empty")
    } else if !url.starts_with('/') {
        Some("must start with slash")
    } else if url.contains(' ') {
        Some("must not contain white-space")
    } else if url.contains("//") {
        Some("must not contain double slash")
    } else if url.trim_suffix("/*").contains('*') {
        Some("wildcard can only do suffix matching")
    } else {
        None
    }
}

fn validate_priority_level(errors: &mut ErrorList, level: &Value, _: &FieldPath<'_>) {
    let spec = &level["spec"];
    let ty = text(spec, "type");
    if (text(&level["metadata"], "name") == "exempt") != (ty == "Exempt") {
        let detail = "must be 'Exempt' if and only if `name` is 'exempt'";
        errors.add(FieldError::invalid("spec.type", ty, detail));
    }

    match ty {
        "Exempt" => validate_exempt_level(errors, spec),
        "Limited" => validate_limited_level(errors, spec),
        _ => errors.add(FieldError::not_supported("spec.type", ty, &["Exempt", "Limited"])),
    }
}

fn validate_exempt_level(errors: &mut ErrorList, spec: &Value) {
    if spec.get("limited").is_some() {
        errors.add(FieldError::forbidden("spec.limited", "must be nil if the type is not Limited"));
    }
    if let Some(exempt) = spec.get("exempt") {
        validate_shares(errors, exempt, &SPEC.child("exempt"));
    }
}

fn validate_limited_level(errors: &mut ErrorList, spec: &Value) {
    if spec.get("exempt").is_some() {
        errors.add(FieldError::forbidden("spec.exempt", "must be nil if the type is Limited"));
    } else if spec.get("limited").is_none() {
        errors.add(FieldError::required("spec.limited", "must not be empty when type is Limited"));
    }

    let Some(limited) = spec.get("limited") else { return };
    let path = &SPEC.child("limited");
    validate_shares(errors, limited, path);
    validate_limit_response(errors, &limited["limitResponse"], &path.child("limitResponse"));
    if let Some(percent) = number(limited, "borrowingLimitPercent")
        && percent < 0
    {
        let detail = "if specified, must be a non-negative integer";
        errors.invalid(&path.child("borrowingLimitPercent"), percent, detail);
    }
}

/// Validates the fields that exempt and limited priority levels have in common.
fn validate_shares(errors: &mut ErrorList, config: &Value, path: &FieldPath<'_>) {
    if let Some(shares) = number(config, "nominalConcurrencyShares")
        && shares < 0
    {
        errors.invalid(&path.child("nominalConcurrencyShares"), shares, "must be a non-negative integer");
    }
    if let Some(percent) = number(config, "lendablePercent")
        && !(0..=100).contains(&percent)
    {
        errors.invalid(&path.child("lendablePercent"), percent, "must be between 0 and 100, inclusive");
    }
}

fn validate_limit_response(errors: &mut ErrorList, response: &Value, path: &FieldPath<'_>) {
    let queuing_path = &path.child("queuing");
    match (text(response, "type"), response.get("queuing")) {
        ("Reject", None) => {}
        ("Reject", Some(_)) => {
            let detail = "must be nil if limited.limitResponse.type is not Limited";
            errors.add(FieldError::forbidden(queuing_path, detail));
        }
        ("Queue", None) => {
            let detail = "must not be empty if limited.limitResponse.type is Limited";
            errors.add(FieldError::required(queuing_path, detail));
        }
        ("Queue", Some(queuing)) => validate_queuing(errors, queuing, queuing_path),
        (other, _) => errors.add(FieldError::not_supported(path.child("type"), other, &["Queue", "Reject"])),
    }
}

fn validate_queuing(errors: &mut ErrorList, queuing: &Value, path: &FieldPath<'_>) {
    for key in ["queueLengthLimit", "queues", "handSize"] {
        let value = number(queuing, key).unwrap_or_default();
        if value <= 0 {
            errors.invalid(&path.child(key), value, "must be positive");
        }
    }

    let queues = number(queuing, "queues").unwrap_or_default();
    if queues > MAX_QUEUES {
        errors.invalid(&path.child("queues"), queues, &format!("must not be greater than {MAX_QUEUES}"));
    }

    let hand_size = number(queuing, "handSize").unwrap_or_default();
    if hand_size <= 0 {
        return;
    }
    if hand_size > queues {
        let detail = format!("should not be greater than queues ({queues})");
        errors.invalid(&path.child("handSize"), hand_size, &detail);
    } else if required_entropy_bits(queues, hand_size) > HASH_BITS {
        let detail = format!(
            "required entropy bits of deckSize {queues} and handSize {hand_size} should not be greater than {HASH_BITS}"
        );
        errors.invalid(&path.child("handSize"), hand_size, &detail);
    }
}

/// Returns the entropy bits that shuffle sharding needs to deal a hand of `hand_size` out of
/// `queues` queues.
#[expect(clippy::cast_precision_loss, reason = "there are no more than ten million queues")]
fn required_entropy_bits(queues: i64, hand_size: i64) -> f64 {
    // A larger hand exceeds the entropy limit anyway.
    const MAX_COUNTED: i64 = 64;

    let mut bits = 0.0_f64;
    for dealt in 0..hand_size.min(MAX_COUNTED) {
        let remaining = (queues - dealt).max(1);
        bits += (remaining as f64).log2();
    }
    bits.ceil()
}
