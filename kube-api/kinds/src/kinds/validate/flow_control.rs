//! Validates FlowSchemas and PriorityLevelConfigurations (API Priority and Fairness).

use kube_api_schema::field::{FieldError, not_supported_struct};
use serde_json::Value;

use super::check::FieldConstraint::{Format, Required, With};
use super::{
    ErrorList, FieldPath, FieldRule, JsonLookupExt, SPEC, each, is_true, items, names, number, text,
};

const VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const MAX_QUEUES: i64 = 10_000_000;
const MAX_PRECEDENCE: i64 = 10_000;
/// The number of hash bits available for shuffle sharding requests onto queues.
const HASH_BITS: f64 = 60.0;

pub(super) const FLOW_SCHEMA: &[FieldRule] = &[
    ("", With(validate_matching_precedence)),
    ("spec!.distinguisherMethod", With(validate_distinguisher_method)),
    ("spec!.priorityLevelConfiguration!.name", Required("must reference a priority level")),
    ("spec!.priorityLevelConfiguration!.name", Format(names::dns1123_subdomain)),
    ("spec!.rules[]", With(validate_rule)),
];

pub(super) const PRIORITY_LEVEL: &[FieldRule] = &[("", With(validate_priority_level))];

fn validate_matching_precedence(errors: &mut ErrorList, schema: &Value, _: &FieldPath<'_>) {
    let spec = schema.get("spec").unwrap_or(&Value::Null);
    let precedence = number(spec, "matchingPrecedence").unwrap_or_default();
    let name = schema.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    for (wrong, detail) in [
        (precedence <= 0, "must be a positive value".to_owned()),
        (precedence > MAX_PRECEDENCE, format!("must not be greater than {MAX_PRECEDENCE}")),
        (
            precedence == 1 && name != "exempt",
            "only the schema named 'exempt' may have matchingPrecedence 1".to_owned(),
        ),
    ] {
        if wrong {
            errors.add(FieldError::invalid("spec.matchingPrecedence", precedence, detail));
        }
    }
}

fn validate_distinguisher_method(errors: &mut ErrorList, method: &Value, path: &FieldPath<'_>) {
    const TYPES: &[&str] = &["ByNamespace", "ByUser"];
    if !TYPES.contains(&text(method, "type")) {
        errors.add(not_supported_struct(path.child("type"), &["type"], method, TYPES));
    }
}

fn validate_rule(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    if items(rule, "subjects").is_empty() {
        let detail = "subjects must contain at least one value";
        errors.add(FieldError::required(path.child("subjects"), detail));
    }
    each(rule, path, "subjects").for_each(|(path, of)| validate_subject(errors, of, &path));
    if items(rule, "resourceRules").is_empty() && items(rule, "nonResourceRules").is_empty() {
        let detail = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.add(FieldError::required(path, detail));
    }
    each(rule, path, "resourceRules").for_each(|(path, rule)| validate_resource_rule(errors, rule, &path));
    each(rule, path, "nonResourceRules")
        .for_each(|(path, rule)| validate_non_resource_rule(errors, rule, &path));
}

/// Each FlowSchema subject kind, with the field that describes the subject.
const SUBJECT_FIELDS: [(&str, &str); 3] =
    [("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];

fn validate_subject(errors: &mut ErrorList, subject: &Value, path: &FieldPath<'_>) {
    let kind = text(subject, "kind");
    if !SUBJECT_FIELDS.iter().any(|(known, _)| *known == kind) {
        let known = SUBJECT_FIELDS.map(|(known, _)| known);
        return errors.add(FieldError::not_supported(path.child("kind"), kind, &known));
    }
    for (of, field) in SUBJECT_FIELDS {
        let at = path.child(field);
        match subject.get(field) {
            Some(named) if of == kind => {
                let given = errors.required(named, &at, "name");
                if of == "ServiceAccount" {
                    validate_service_account(errors, named, &at, given);
                }
            }
            None if of == kind => {
                let detail = format!("{field} is required when subject kind is '{of}'");
                errors.add(FieldError::required(at, detail));
            }
            Some(_) => {
                let detail = format!("{field} is forbidden when subject kind is not '{of}'");
                errors.add(FieldError::forbidden(at, detail));
            }
            None => {}
        }
    }
}

fn validate_service_account(errors: &mut ErrorList, account: &Value, path: &FieldPath<'_>, has_name: bool) {
    let name = text(account, "name");
    let namespace = text(account, "namespace");
    if has_name && name != "*" {
        errors.check_format(path, "name", name, names::dns1123_subdomain);
    }
    if namespace.is_empty() {
        let detail = "must specify namespace for service account";
        errors.add(FieldError::required(path.child("namespace"), detail));
    } else {
        errors.check_format(path, "namespace", namespace, names::dns1123_label);
    }
}

/// Returns whether a list contains the wildcard `*`, and reports an error if it has other items too.
fn check_wildcard(
    errors: &mut ErrorList,
    rule: &Value,
    path: &FieldPath<'_>,
    key: &str,
    label: &str,
) -> bool {
    let list = items(rule, key);
    let all = list.iter().any(|item| item == "*");
    if all && list.len() > 1 {
        let detail = format!("if '*' is present, must not specify other {label}");
        errors.add(FieldError::invalid(path.child(key), list.to_vec(), detail));
    }
    all
}

fn require_non_empty(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>, key: &str, detail: &str) {
    if items(rule, key).is_empty() {
        errors.add(FieldError::required(path.child(key), detail));
    }
}

fn validate_verbs(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    require_non_empty(errors, rule, path, "verbs", "verbs must contain at least one value");
    let list = items(rule, "verbs");
    let known = |verb: &Value| verb.as_str().is_some_and(|verb| VERBS.contains(&verb));
    if !check_wildcard(errors, rule, path, "verbs", "verbs") && !list.iter().all(known) {
        errors.add(FieldError::not_supported(path.child("verbs"), list.to_vec(), VERBS));
    }
}

fn validate_resource_rule(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    validate_verbs(errors, rule, path);
    for (key, one, many) in [("apiGroups", "api group", "api groups"), ("resources", "resource", "resources")]
    {
        require_non_empty(errors, rule, path, key, &format!("resource rules must supply at least one {one}"));
        check_wildcard(errors, rule, path, key, many);
    }
    if items(rule, "namespaces").is_empty() && !is_true(rule, "clusterScope") {
        let detail = "resource rules that are not cluster scoped must supply at least one namespace";
        errors.add(FieldError::required(path.child("namespaces"), detail));
    } else if !check_wildcard(errors, rule, path, "namespaces", "namespaces") {
        for (path, namespace) in each(rule, path, "namespaces") {
            let messages = names::dns1123_label(namespace.as_str().unwrap_or_default()).into_iter();
            let whole =
                messages.map(|c| format!("each member of this list must be '*' or a DNS-1123 label; {c}"));
            errors.add_invalid(&path, namespace, whole.collect());
        }
    }
}

fn validate_non_resource_rule(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    validate_verbs(errors, rule, path);
    require_non_empty(
        errors,
        rule,
        path,
        "nonResourceURLs",
        "nonResourceURLs must contain at least one value",
    );
    if check_wildcard(errors, rule, path, "nonResourceURLs", "non-resource URLs") {
        return;
    }
    for (path, address) in each(rule, path, "nonResourceURLs") {
        let text = address.as_str().unwrap_or_default();
        let detail = match text {
            "/" => continue,
            "" => "must not be empty",
            _ if !text.starts_with('/') => "must start with slash",
            _ if text.contains(' ') => "must not contain white-space",
            _ if text.contains("//") => "must not contain double slash",
            _ if text.matches('*').count() > 1 || (text.contains('*') && !text.ends_with("/*")) => {
                "wildcard can only do suffix matching"
            }
            _ => continue,
        };
        errors.add(FieldError::invalid(path, text, detail));
    }
}

fn validate_priority_level(errors: &mut ErrorList, level: &Value, _: &FieldPath<'_>) {
    let name = level.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    let spec = level.get("spec").unwrap_or(&Value::Null);
    let ty = text(spec, "type");
    let limited = spec.get("limited");
    let exempt = spec.get("exempt");
    if (name == "exempt") != (ty == "Exempt") {
        let detail = "must be 'Exempt' if and only if `name` is 'exempt'";
        errors.add(FieldError::invalid("spec.type", ty, detail));
    }
    match (ty, limited, exempt) {
        ("Exempt", Some(_), _) => {
            errors.add(FieldError::forbidden("spec.limited", "must be nil if the type is not Limited"));
        }
        ("Limited", _, Some(_)) => {
            errors.add(FieldError::forbidden("spec.exempt", "must be nil if the type is Limited"));
        }
        ("Limited", None, _) => {
            errors.add(FieldError::required("spec.limited", "must not be empty when type is Limited"));
        }
        ("Exempt" | "Limited", ..) => {}
        _ => errors.add(FieldError::not_supported("spec.type", ty, &["Exempt", "Limited"])),
    }
    if let ("Exempt", Some(exempt)) = (ty, exempt) {
        validate_shares(errors, exempt, &FieldPath::new("spec.exempt"));
    }
    if let ("Limited", Some(limited)) = (ty, limited) {
        validate_shares(errors, limited, &FieldPath::new("spec.limited"));
        validate_limit_response(errors, limited.get("limitResponse").unwrap_or(&Value::Null));
        if let Some(n) = number(limited, "borrowingLimitPercent").filter(|n| *n < 0) {
            let detail = "if specified, must be a non-negative integer";
            errors.add(FieldError::invalid("spec.limited.borrowingLimitPercent", n, detail));
        }
    }
}

fn validate_shares(errors: &mut ErrorList, of: &Value, path: &FieldPath<'_>) {
    if let Some(shares) = number(of, "nominalConcurrencyShares").filter(|n| *n < 0) {
        let path = path.child("nominalConcurrencyShares");
        errors.add(FieldError::invalid(path, shares, "must be a non-negative integer"));
    }
    if let Some(percent) = number(of, "lendablePercent").filter(|n| !(0..=100).contains(n)) {
        let path = path.child("lendablePercent");
        errors.add(FieldError::invalid(path, percent, "must be between 0 and 100, inclusive"));
    }
}

fn validate_limit_response(errors: &mut ErrorList, response: &Value) {
    let path = SPEC.child("limited.limitResponse");
    let at = |key: &'static str| path.child(key);
    match (text(response, "type"), response.get("queuing")) {
        ("Reject", Some(_)) => {
            let detail = "must be nil if limited.limitResponse.type is not Limited";
            errors.add(FieldError::forbidden(at("queuing"), detail));
        }
        ("Queue", None) => {
            let detail = "must not be empty if limited.limitResponse.type is Limited";
            errors.add(FieldError::required(at("queuing"), detail));
        }
        ("Queue", Some(queuing)) => validate_queuing(errors, queuing, &at("queuing")),
        ("Reject", None) => {}
        (other, _) => errors.add(FieldError::not_supported(at("type"), other, &["Queue", "Reject"])),
    }
}

fn validate_queuing(errors: &mut ErrorList, queuing: &Value, path: &FieldPath<'_>) {
    let of = |key: &str| number(queuing, key).unwrap_or_default();
    let queues = of("queues");
    let hand_size = of("handSize");
    let mut reject = |key: &str, detail: String| {
        errors.add(FieldError::invalid(path.child(key), of(key), detail));
    };
    for key in ["queueLengthLimit", "queues", "handSize"] {
        if of(key) <= 0 {
            reject(key, "must be positive".to_owned());
        }
    }
    if queues > MAX_QUEUES {
        reject("queues", format!("must not be greater than {MAX_QUEUES}"));
    }
    if hand_size > queues && hand_size > 0 {
        reject("handSize", format!("should not be greater than queues ({queues})"));
    } else if hand_size > 0 && required_entropy_bits(queues, hand_size) > HASH_BITS {
        reject(
            "handSize",
            format!(
                "required entropy bits of deckSize {queues} and handSize {hand_size} should not be greater than {HASH_BITS}"
            ),
        );
    }
}

/// Returns the entropy bits that shuffle sharding needs to deal a hand of `hand_size` out of
/// `queues` queues.
fn required_entropy_bits(queues: i64, hand_size: i64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "there are no more than ten million queues")]
    let bits = |left: i64| (left as f64).log2();
    // A shuffle sharding hand of more than 64 queues exceeds the entropy limit anyway, so stop counting at 64.
    (0..hand_size.min(64)).map(|dealt| bits((queues - dealt).max(1))).sum::<f64>().ceil()
}
