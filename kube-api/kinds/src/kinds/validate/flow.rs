//! Which requests are served in which order: flow schemas and levels of priority.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Format, Required, With};
use super::{Errors, Line, Path, Reach, SPEC, each, is_true, items, names, number, text};

const VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const MAX_QUEUES: i64 = 10_000_000;
const MAX_PRECEDENCE: i64 = 10_000;
/// Bits of the hash that deals requests to queues.
const HASH_BITS: f64 = 60.0;

pub(super) const SCHEMA: &[Line] = &[
    ("", With(precedence)),
    ("spec!.distinguisherMethod", With(method)),
    ("spec!.priorityLevelConfiguration!.name", Required("must reference a priority level")),
    ("spec!.priorityLevelConfiguration!.name", Format(names::dns1123_subdomain)),
    ("spec!.rules[]", With(rule)),
];

pub(super) const LEVEL: &[Line] = &[("", With(level))];

fn precedence(errors: &mut Errors, schema: &Value, _: &Path<'_>) {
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

fn method(errors: &mut Errors, method: &Value, path: &Path<'_>) {
    const TYPES: &[&str] = &["ByNamespace", "ByUser"];
    if !TYPES.contains(&text(method, "type")) {
        errors.add(FieldError::not_supported_struct(path.to("type"), &["type"], method, TYPES));
    }
}

fn rule(errors: &mut Errors, rule: &Value, path: &Path<'_>) {
    if items(rule, "subjects").is_empty() {
        let detail = "subjects must contain at least one value";
        errors.add(FieldError::required(path.to("subjects"), detail));
    }
    each(rule, path, "subjects").for_each(|(path, of)| subject(errors, of, &path));
    if items(rule, "resourceRules").is_empty() && items(rule, "nonResourceRules").is_empty() {
        let detail = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.add(FieldError::required(path, detail));
    }
    each(rule, path, "resourceRules").for_each(|(path, rule)| resources(errors, rule, &path));
    each(rule, path, "nonResourceRules").for_each(|(path, rule)| addresses(errors, rule, &path));
}

/// The field that tells more about a subject, by its kind.
const SUBJECTS: [(&str, &str); 3] =
    [("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];

fn subject(errors: &mut Errors, subject: &Value, path: &Path<'_>) {
    let kind = text(subject, "kind");
    if !SUBJECTS.iter().any(|(known, _)| *known == kind) {
        let known = SUBJECTS.map(|(known, _)| known);
        return errors.add(FieldError::not_supported(path.to("kind"), kind, &known));
    }
    for (of, field) in SUBJECTS {
        let at = path.to(field);
        match subject.get(field) {
            Some(named) if of == kind => {
                let given = errors.required(named, &at, "name");
                if of == "ServiceAccount" {
                    account(errors, named, &at, given);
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

fn account(errors: &mut Errors, account: &Value, path: &Path<'_>, named: bool) {
    let (name, namespace) = (text(account, "name"), text(account, "namespace"));
    if named && name != "*" {
        errors.format(path, "name", name, names::dns1123_subdomain);
    }
    if namespace.is_empty() {
        let detail = "must specify namespace for service account";
        errors.add(FieldError::required(path.to("namespace"), detail));
    } else {
        errors.format(path, "namespace", namespace, names::dns1123_label);
    }
}

/// Whether a list names all, by `*`; who does so names nothing besides.
fn all(errors: &mut Errors, rule: &Value, path: &Path<'_>, key: &str, called: &str) -> bool {
    let list = items(rule, key);
    let all = list.iter().any(|item| item == "*");
    if all && list.len() > 1 {
        let detail = format!("if '*' is present, must not specify other {called}");
        errors.add(FieldError::invalid(path.to(key), list.to_vec(), detail));
    }
    all
}

fn filled(errors: &mut Errors, rule: &Value, path: &Path<'_>, key: &str, why: &str) {
    if items(rule, key).is_empty() {
        errors.add(FieldError::required(path.to(key), why));
    }
}

fn verbs(errors: &mut Errors, rule: &Value, path: &Path<'_>) {
    filled(errors, rule, path, "verbs", "verbs must contain at least one value");
    let list = items(rule, "verbs");
    let known = |verb: &Value| verb.as_str().is_some_and(|verb| VERBS.contains(&verb));
    if !all(errors, rule, path, "verbs", "verbs") && !list.iter().all(known) {
        errors.add(FieldError::not_supported(path.to("verbs"), list.to_vec(), VERBS));
    }
}

fn resources(errors: &mut Errors, rule: &Value, path: &Path<'_>) {
    verbs(errors, rule, path);
    for (key, one, many) in [("apiGroups", "api group", "api groups"), ("resources", "resource", "resources")]
    {
        filled(errors, rule, path, key, &format!("resource rules must supply at least one {one}"));
        all(errors, rule, path, key, many);
    }
    if items(rule, "namespaces").is_empty() && !is_true(rule, "clusterScope") {
        let detail = "resource rules that are not cluster scoped must supply at least one namespace";
        errors.add(FieldError::required(path.to("namespaces"), detail));
    } else if !all(errors, rule, path, "namespaces", "namespaces") {
        for (path, namespace) in each(rule, path, "namespaces") {
            let complaints = names::dns1123_label(namespace.as_str().unwrap_or_default()).into_iter();
            let whole =
                complaints.map(|c| format!("each member of this list must be '*' or a DNS-1123 label; {c}"));
            errors.complaints(&path, namespace, whole.collect());
        }
    }
}

fn addresses(errors: &mut Errors, rule: &Value, path: &Path<'_>) {
    verbs(errors, rule, path);
    filled(errors, rule, path, "nonResourceURLs", "nonResourceURLs must contain at least one value");
    if all(errors, rule, path, "nonResourceURLs", "non-resource URLs") {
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

fn level(errors: &mut Errors, level: &Value, _: &Path<'_>) {
    let name = level.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    let spec = level.get("spec").unwrap_or(&Value::Null);
    let (ty, limited, exempt) = (text(spec, "type"), spec.get("limited"), spec.get("exempt"));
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
        shares(errors, exempt, &Path::new("spec.exempt"));
    }
    if let ("Limited", Some(limited)) = (ty, limited) {
        shares(errors, limited, &Path::new("spec.limited"));
        response(errors, limited.get("limitResponse").unwrap_or(&Value::Null));
        if let Some(n) = number(limited, "borrowingLimitPercent").filter(|n| *n < 0) {
            let detail = "if specified, must be a non-negative integer";
            errors.add(FieldError::invalid("spec.limited.borrowingLimitPercent", n, detail));
        }
    }
}

fn shares(errors: &mut Errors, of: &Value, path: &Path<'_>) {
    if let Some(shares) = number(of, "nominalConcurrencyShares").filter(|n| *n < 0) {
        let path = path.to("nominalConcurrencyShares");
        errors.add(FieldError::invalid(path, shares, "must be a non-negative integer"));
    }
    if let Some(percent) = number(of, "lendablePercent").filter(|n| !(0..=100).contains(n)) {
        let path = path.to("lendablePercent");
        errors.add(FieldError::invalid(path, percent, "must be between 0 and 100, inclusive"));
    }
}

fn response(errors: &mut Errors, response: &Value) {
    let path = SPEC.to("limited.limitResponse");
    let at = |key: &'static str| path.to(key);
    match (text(response, "type"), response.get("queuing")) {
        ("Reject", Some(_)) => {
            let detail = "must be nil if limited.limitResponse.type is not Limited";
            errors.add(FieldError::forbidden(at("queuing"), detail));
        }
        ("Queue", None) => {
            let detail = "must not be empty if limited.limitResponse.type is Limited";
            errors.add(FieldError::required(at("queuing"), detail));
        }
        ("Queue", Some(queuing)) => queues(errors, queuing, &at("queuing")),
        ("Reject", None) => {}
        (other, _) => errors.add(FieldError::not_supported(at("type"), other, &["Queue", "Reject"])),
    }
}

fn queues(errors: &mut Errors, queuing: &Value, path: &Path<'_>) {
    let of = |key: &str| number(queuing, key).unwrap_or_default();
    let (queues, hand) = (of("queues"), of("handSize"));
    let mut refuse = |key: &str, detail: String| {
        errors.add(FieldError::invalid(path.to(key), of(key), detail));
    };
    for key in ["queueLengthLimit", "queues", "handSize"] {
        if of(key) <= 0 {
            refuse(key, "must be positive".to_owned());
        }
    }
    if queues > MAX_QUEUES {
        refuse("queues", format!("must not be greater than {MAX_QUEUES}"));
    }
    if hand > queues && hand > 0 {
        refuse("handSize", format!("should not be greater than queues ({queues})"));
    } else if hand > 0 && entropy(queues, hand) > HASH_BITS {
        refuse(
            "handSize",
            format!(
                "required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS}"
            ),
        );
    }
}

/// The bits that it takes to choose so many of these queues in order.
fn entropy(queues: i64, hand: i64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "there are no more than ten million queues")]
    let bits = |left: i64| (left as f64).log2();
    // More than so many cards need too many bits however few queues there are.
    (0..hand.min(64)).map(|dealt| bits((queues - dealt).max(1))).sum::<f64>().ceil()
}
