//! What an `AuthenticationConfiguration` has to keep to, and what it becomes.

use std::collections::BTreeSet;

use http::Uri;
use kube_api_schema::field::FieldError;

use super::super::configuration::sort;
use super::super::expression::Expression;
use super::file::{ClaimRule, Extra, File, Issuer, Jwt, Mappings, Source, UserRule};
use super::mapping::{CLAIMS, Mapping, Origin, Rule, USER};
use crate::net::outbound::client_config;

type Errors = Vec<FieldError>;

/// A provider whose configuration makes sense.
#[derive(Debug)]
pub(super) struct Checked {
    pub(super) issuer: Issuer,
    pub(super) mapping: Mapping,
}

/// Everything that is wrong with the file, or its providers. `own`: the issuers of this server's own tokens.
pub(super) fn check(file: File, own: &[String]) -> Result<Vec<Checked>, Errors> {
    let (mut errors, mut checked) = (Errors::new(), Vec::new());
    let (mut issuers, mut documents) = (BTreeSet::new(), BTreeSet::new());
    for (at, jwt) in file.jwt.into_iter().enumerate() {
        let path = format!("jwt[{at}]");
        check_issuer(&jwt.issuer, own, &format!("{path}.issuer"), &mut errors);
        unique(&mut issuers, &jwt.issuer.url, &format!("{path}.issuer.url"), &mut errors);
        let document = jwt.issuer.discovery_url.as_deref().unwrap_or_default();
        unique(&mut documents, document, &format!("{path}.issuer.discoveryURL"), &mut errors);
        let Jwt { issuer, claim_validation_rules, claim_mappings, user_validation_rules } = jwt;
        let rules = (claim_validation_rules, user_validation_rules);
        let mapping = mapping(claim_mappings, rules, &path, &mut errors);
        checked.extend(mapping.map(|mapping| Checked { issuer, mapping }));
    }
    if let Some(anonymous) = &file.anonymous
        && !anonymous.enabled
        && !anonymous.conditions.is_empty()
    {
        let paths: Vec<&str> = anonymous.conditions.iter().map(|condition| condition.path.as_str()).collect();
        let detail = "enabled should be set to true when conditions are defined";
        errors.push(FieldError::invalid("anonymous.conditions", paths, detail));
    }
    if errors.is_empty() { Ok(checked) } else { Err(errors) }
}

fn unique(seen: &mut BTreeSet<String>, text: &str, path: &str, errors: &mut Errors) {
    if !text.is_empty() && !seen.insert(text.to_owned()) {
        errors.push(FieldError::duplicate(path, text));
    }
}

fn check_issuer(issuer: &Issuer, own: &[String], path: &str, errors: &mut Errors) {
    let url = format!("{path}.url");
    if issuer.url.is_empty() {
        errors.push(FieldError::required(&url, ""));
    } else {
        if own.contains(&issuer.url) {
            let detail = format!("URL must not overlap with disallowed issuers: {own:?}");
            errors.push(FieldError::invalid(&url, issuer.url.as_str(), detail));
        }
        check_url(&issuer.url, &url, errors);
    }
    if let Some(document) = issuer.discovery_url.as_deref().filter(|document| !document.is_empty()) {
        let path = format!("{path}.discoveryURL");
        if document.trim_end_matches('/') == issuer.url.trim_end_matches('/') {
            errors.push(FieldError::invalid(&path, document, "discoveryURL must be different from URL"));
        }
        check_url(document, &path, errors);
    }
    check_audiences(issuer, path, errors);
    let authorities = issuer.certificate_authority.as_str();
    if !authorities.is_empty()
        && let Err(error) = client_config(Some(authorities), None)
    {
        errors.push(FieldError::invalid(format!("{path}.certificateAuthority"), "<omitted>", error));
    }
    if !issuer.egress_selector_type.is_empty() {
        let detail = "this server has no egress selectors";
        errors.push(FieldError::forbidden(format!("{path}.egressSelectorType"), detail));
    }
}

fn check_url(url: &str, path: &str, errors: &mut Errors) {
    let mut wrong = |detail: &str| errors.push(FieldError::invalid(path, url, detail));
    let parsed: Uri = match url.parse() {
        Ok(parsed) => parsed,
        Err(_) => return wrong("it is no URL"),
    };
    if parsed.scheme_str() != Some("https") {
        wrong("URL scheme must be https");
    }
    if parsed.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        wrong("URL must not contain a username or password");
    }
    if parsed.query().is_some_and(|query| !query.is_empty()) {
        wrong("URL must not contain a query");
    }
    if url.split_once('#').is_some_and(|(_, fragment)| !fragment.is_empty()) {
        wrong("URL must not contain a fragment");
    }
}

fn check_audiences(issuer: &Issuer, path: &str, errors: &mut Errors) {
    let (audiences, policy) = (&issuer.audiences, issuer.audience_match_policy.as_str());
    let list = format!("{path}.audiences");
    if audiences.is_empty() {
        errors.push(FieldError::required(&list, format!("at least one {list} is required")));
        return;
    }
    let mut seen = BTreeSet::new();
    for (at, audience) in audiences.iter().enumerate() {
        let path = format!("{list}[{at}]");
        if audience.is_empty() {
            errors.push(FieldError::required(&path, ""));
        }
        unique(&mut seen, audience, &path, errors);
    }
    let detail = match (audiences.len(), policy) {
        (_, "MatchAny") | (1, "") => return,
        (1, _) => "audienceMatchPolicy must be empty or MatchAny for single audience",
        _ => "audienceMatchPolicy must be MatchAny for multiple audiences",
    };
    errors.push(FieldError::invalid(format!("{path}.audienceMatchPolicy"), policy, detail));
}

/// `None`: something is wrong, and among the errors.
fn mapping(
    mappings: Mappings,
    (claim_rules, user_rules): (Vec<ClaimRule>, Vec<UserRule>),
    path: &str,
    errors: &mut Errors,
) -> Option<Mapping> {
    let place = format!("{path}.claimMappings");
    let (required, claim_rules) =
        self::claim_rules(claim_rules, &format!("{path}.claimValidationRules"), errors);
    let expression = mappings.username.expression.clone();
    let is_missing = expression.is_empty() && mappings.username.claim.is_empty();
    let username = origin(mappings.username, &format!("{place}.username"), Prefix::Needed, errors);
    if is_missing {
        errors.push(FieldError::required(format!("{place}.username"), "claim or expression is required"));
    }
    let groups = origin(mappings.groups, &format!("{place}.groups"), Prefix::Needed, errors);
    let uid = origin(mappings.uid, &format!("{place}.uid"), Prefix::None, errors);
    let extra = self::extra(mappings.extra, &format!("{place}.extra"), errors);
    let user_rules = self::user_rules(user_rules, &format!("{path}.userValidationRules"), errors);
    let mapping = Mapping { username: username?, groups, uid, extra, required, claim_rules, user_rules };
    if trusts_any_address(&mapping) {
        let detail = "claims.email_verified must be used in claimMappings.username.expression or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression";
        errors.push(FieldError::invalid(format!("{place}.username.expression"), expression, detail));
    }
    Some(mapping)
}

/// Whether users are named after an address that nobody has verified.
fn trusts_any_address(mapping: &Mapping) -> bool {
    let Origin::Expression(name) = &mapping.username else { return false };
    let looks = |expression: &Expression, claim: &str| CLAIMS.looks_at(&expression.program, "claims", claim);
    let rules = mapping.claim_rules.iter().map(|rule| &rule.condition);
    let mut all = rules.chain(mapping.extra.iter().map(|(_, value)| value)).chain([name]);
    looks(name, "email") && !all.any(|expression| looks(expression, "email_verified"))
}

/// Whether a claim is given with something to put before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Prefix {
    Needed,
    None,
}

fn origin(source: Source, path: &str, wanted: Prefix, errors: &mut Errors) -> Option<Origin> {
    let Source { claim, prefix, expression } = source;
    match (claim.is_empty(), expression.is_empty(), prefix) {
        (false, false, _) => {
            errors.push(FieldError::invalid(path, "", "claim and expression can't both be set"))
        }
        (true, true, _) => {}
        (true, false, Some(prefix)) => {
            let detail = "may not be specified when expression is set";
            errors.push(FieldError::invalid(format!("{path}.prefix"), prefix, detail));
        }
        (true, false, None) => {
            let expression = Expression::new(&CLAIMS, &format!("{path}.expression"), &expression);
            return sort(expression, errors).map(Origin::Expression);
        }
        (false, true, None) if wanted == Prefix::Needed => {
            let detail =
                "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
            errors.push(FieldError::required(format!("{path}.prefix"), detail));
        }
        (false, true, prefix) => return Some(Origin::Claim(claim, prefix.unwrap_or_default())),
    }
    None
}

/// What claims must be, and what must hold for them.
fn claim_rules(rules: Vec<ClaimRule>, path: &str, errors: &mut Errors) -> (Vec<(String, String)>, Vec<Rule>) {
    let (mut claims, mut expressions) = (BTreeSet::new(), BTreeSet::new());
    let (mut required, mut checked) = (Vec::new(), Vec::new());
    for (at, rule) in rules.into_iter().enumerate() {
        let path = format!("{path}[{at}]");
        let ClaimRule { claim, required_value, expression, message } = rule;
        let wrong = |field: &str, value: String, other: &str| {
            let detail = format!("may not be specified when {other} is set");
            FieldError::invalid(format!("{path}.{field}"), value, detail)
        };
        match (claim.is_empty(), expression.is_empty()) {
            (false, false) => {
                errors.push(FieldError::invalid(&path, claim, "claim and expression can't both be set"));
            }
            (true, true) => errors.push(FieldError::required(&path, "claim or expression is required")),
            (false, true) => {
                errors.extend((!message.is_empty()).then(|| wrong("message", message, "claim")));
                unique(&mut claims, &claim, &format!("{path}.claim"), errors);
                required.push((claim, required_value));
            }
            (true, false) => {
                errors.extend(
                    (!required_value.is_empty())
                        .then(|| wrong("requiredValue", required_value, "expression")),
                );
                let path = format!("{path}.expression");
                unique(&mut expressions, &expression, &path, errors);
                let condition = sort(Expression::condition(&CLAIMS, &path, &expression), errors);
                checked.extend(condition.map(|condition| Rule { condition, message }));
            }
        }
    }
    (required, checked)
}

fn user_rules(rules: Vec<UserRule>, path: &str, errors: &mut Errors) -> Vec<Rule> {
    let (mut seen, mut checked) = (BTreeSet::new(), Vec::new());
    for (at, UserRule { expression, message }) in rules.into_iter().enumerate() {
        let path = format!("{path}[{at}].expression");
        if expression.is_empty() {
            errors.push(FieldError::required(path, ""));
            continue;
        }
        unique(&mut seen, &expression, &path, errors);
        let condition = sort(Expression::condition(&USER, &path, &expression), errors);
        checked.extend(condition.map(|condition| Rule { condition, message }));
    }
    checked
}

fn extra(extra: Vec<Extra>, path: &str, errors: &mut Errors) -> Vec<(String, Expression)> {
    let (mut seen, mut checked) = (BTreeSet::new(), Vec::new());
    for (at, Extra { key, value_expression }) in extra.into_iter().enumerate() {
        let (place, value) = (format!("{path}[{at}].key"), format!("{path}[{at}].valueExpression"));
        errors.extend(wrong_key(&key).map(|detail| FieldError::invalid(&place, key.as_str(), detail)));
        unique(&mut seen, &key, &place, errors);
        if value_expression.is_empty() {
            errors.push(FieldError::required(value, ""));
            continue;
        }
        let expression = sort(Expression::new(&CLAIMS, &value, &value_expression), errors);
        checked.extend(expression.map(|expression| (key, expression)));
    }
    checked
}

/// What is wrong with the name of an extra: they belong to whoever owns the domain before the slash.
fn wrong_key(key: &str) -> Option<&'static str> {
    let (domain, rest) = key.split_once('/').unwrap_or_default();
    let is_within =
        |root: &str| domain == root || domain.strip_suffix(root).is_some_and(|sub| sub.ends_with('.'));
    if rest.is_empty() || !kube_api_schema::names::dns1123_subdomain(domain).is_empty() {
        Some("must be a domain-prefixed path (such as \"acme.io/foo\")")
    } else if key.chars().any(char::is_uppercase) {
        Some("must be lowercase")
    } else if is_within("kubernetes.io") || is_within("k8s.io") {
        Some("k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use")
    } else {
        None
    }
}
