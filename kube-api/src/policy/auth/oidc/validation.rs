//! Validates an `AuthenticationConfiguration` and compiles its claim mappings.

use std::collections::BTreeSet;

use http::Uri;
use kube_api_schema::field::FieldError;
use kube_api_values::names::dns1123_subdomain;

use super::file::{
    AuthenticationConfigFile, ClaimMappings, ClaimValidationRule, ExtraMapping, JwtIssuerConfig,
    PrefixedClaimOrExpression, UserValidationRule,
};
use super::mapping::{
    CLAIMS_ENV, ClaimMapper, ClaimRules, CompiledExtraMapping, CompiledValidationRule, RequiredClaim,
    USER_ENV, UserAttributeSource,
};
use crate::net::egress::EgressType;
use crate::net::outbound::client_config;
use crate::policy::auth::expression::AuthConfigExpression;

type FieldErrors = Vec<FieldError>;

/// A validated JWT provider with its compiled claim mapping.
#[derive(Debug)]
pub(super) struct ValidatedProvider {
    pub(super) issuer: JwtIssuerConfig,
    pub(super) mapping: ClaimMapper,
}

/// Validates the configuration and returns its providers, or all errors. `disallowed_issuers` lists this
/// server's own token issuers.
pub(super) fn validate_configuration(
    file: AuthenticationConfigFile,
    disallowed_issuers: &[String],
) -> Result<Vec<ValidatedProvider>, FieldErrors> {
    let mut errors = FieldErrors::new();
    let mut providers = Vec::new();
    let mut issuer_urls = BTreeSet::new();
    let mut discovery_urls = BTreeSet::new();
    for (index, jwt) in file.jwt.into_iter().enumerate() {
        let path = format!("jwt[{index}]");
        let issuer = jwt.issuer;
        validate_issuer(&issuer, disallowed_issuers, &format!("{path}.issuer"), &mut errors);

        // A token's issuer selects its provider, so two providers cannot share one.
        require_unique(&mut issuer_urls, &issuer.url, &format!("{path}.issuer.url"), &mut errors);
        if let Some(url) = &issuer.discovery_url {
            require_unique(&mut discovery_urls, url, &format!("{path}.issuer.discoveryURL"), &mut errors);
        }

        let mapping = compile_mapping(
            jwt.claim_mappings,
            jwt.claim_validation_rules,
            jwt.user_validation_rules,
            &path,
            &mut errors,
        );
        if let Some(mapping) = mapping {
            providers.push(ValidatedProvider { issuer, mapping });
        }
    }

    if let Some(anonymous) = &file.anonymous
        && !anonymous.enabled
        && !anonymous.conditions.is_empty()
    {
        let paths: Vec<&str> = anonymous.conditions.iter().map(|condition| condition.path.as_str()).collect();
        let detail = "enabled should be set to true when conditions are defined";
        errors.push(FieldError::invalid("anonymous.conditions", paths, detail));
    }

    if errors.is_empty() { Ok(providers) } else { Err(errors) }
}

/// Adds `text` to `seen`, and reports it if it is already there. Empty values may repeat.
fn require_unique(seen: &mut BTreeSet<String>, text: &str, path: &str, errors: &mut FieldErrors) {
    if !text.is_empty() && !seen.insert(text.to_owned()) {
        errors.push(FieldError::duplicate(path, text));
    }
}

fn validate_issuer(
    issuer: &JwtIssuerConfig,
    disallowed_issuers: &[String],
    path: &str,
    errors: &mut FieldErrors,
) {
    let url_path = format!("{path}.url");
    if issuer.url.is_empty() {
        errors.push(FieldError::required(&url_path, ""));
    } else {
        if disallowed_issuers.contains(&issuer.url) {
            let detail = format!("URL must not overlap with disallowed issuers: {disallowed_issuers:?}");
            errors.push(FieldError::invalid(&url_path, issuer.url.as_str(), detail));
        }
        validate_url(&issuer.url, &url_path, errors);
    }

    if let Some(discovery_url) = issuer.discovery_url.as_deref()
        && !discovery_url.is_empty()
    {
        let path = format!("{path}.discoveryURL");
        if discovery_url.trim_end_matches('/') == issuer.url.trim_end_matches('/') {
            errors.push(FieldError::invalid(&path, discovery_url, "discoveryURL must be different from URL"));
        }
        validate_url(discovery_url, &path, errors);
    }

    validate_audiences(issuer, path, errors);

    let ca_pem = issuer.certificate_authority.as_str();
    if !ca_pem.is_empty()
        && let Err(error) = client_config(Some(ca_pem), None)
    {
        errors.push(FieldError::invalid(
            format!("{path}.certificateAuthority"),
            "<omitted>",
            error.to_string(),
        ));
    }

    validate_egress(&issuer.egress_selector_type, path, errors);
}

fn validate_egress(name: &str, path: &str, errors: &mut FieldErrors) {
    // The field is optional.
    if name.is_empty() {
        return;
    }

    let detail = match EgressType::parse(name) {
        None | Some(EgressType::Etcd) => "egress selector must be either controlplane or cluster",
        Some(network) if network.is_configured() => return,
        Some(_) => "the egress selector configuration has no such selection",
    };
    errors.push(FieldError::invalid(format!("{path}.egressSelectorType"), name, detail));
}

fn validate_url(url: &str, path: &str, errors: &mut FieldErrors) {
    let Ok(parsed) = url.parse::<Uri>() else {
        errors.push(FieldError::invalid(path, url, "it is no URL"));
        return;
    };

    if parsed.scheme_str() != Some("https") {
        errors.push(FieldError::invalid(path, url, "URL scheme must be https"));
    }
    if parsed.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        errors.push(FieldError::invalid(path, url, "URL must not contain a username or password"));
    }
    if parsed.query().is_some_and(|query| !query.is_empty()) {
        errors.push(FieldError::invalid(path, url, "URL must not contain a query"));
    }
    // `Uri` discards the fragment, so look for it in the text.
    if url.split_once('#').is_some_and(|(_, fragment)| !fragment.is_empty()) {
        errors.push(FieldError::invalid(path, url, "URL must not contain a fragment"));
    }
}

fn validate_audiences(issuer: &JwtIssuerConfig, path: &str, errors: &mut FieldErrors) {
    let audiences = &issuer.audiences;
    let list_path = format!("{path}.audiences");
    if audiences.is_empty() {
        errors.push(FieldError::required(&list_path, format!("at least one {list_path} is required")));
        return;
    }

    let mut seen = BTreeSet::new();
    for (index, audience) in audiences.iter().enumerate() {
        let path = format!("{list_path}[{index}]");
        if audience.is_empty() {
            errors.push(FieldError::required(&path, ""));
        }
        require_unique(&mut seen, audience, &path, errors);
    }

    // `MatchAny` is the only policy, and may be left out only if there is a single audience.
    let policy = issuer.audience_match_policy.as_str();
    let is_single = audiences.len() == 1;
    if policy == "MatchAny" || (is_single && policy.is_empty()) {
        return;
    }

    let detail = if is_single {
        "audienceMatchPolicy must be empty or MatchAny for single audience"
    } else {
        "audienceMatchPolicy must be MatchAny for multiple audiences"
    };
    errors.push(FieldError::invalid(format!("{path}.audienceMatchPolicy"), policy, detail));
}

/// Compiles a provider's claim mappings and validation rules. Returns `None` after adding to `errors` if
/// the user name mapping is invalid.
fn compile_mapping(
    mappings: ClaimMappings,
    claim_rules: Vec<ClaimValidationRule>,
    user_rules: Vec<UserValidationRule>,
    path: &str,
    errors: &mut FieldErrors,
) -> Option<ClaimMapper> {
    let field = |name: &str| format!("{path}.claimMappings.{name}");
    let claim_rules = compile_claim_rules(claim_rules, &format!("{path}.claimValidationRules"), errors);

    let username_expression = mappings.username.expression.clone();
    if username_expression.is_empty() && mappings.username.claim.is_empty() {
        errors.push(FieldError::required(field("username"), "claim or expression is required"));
    }
    let username = compile_claim_source(mappings.username, &field("username"), Prefix::Required, errors);
    let groups = compile_claim_source(mappings.groups, &field("groups"), Prefix::Required, errors);
    let uid = compile_claim_source(mappings.uid, &field("uid"), Prefix::Optional, errors);
    let extra = compile_extra(mappings.extra, &field("extra"), errors);
    let user_rules = compile_user_rules(user_rules, &format!("{path}.userValidationRules"), errors);

    // Give up only here, so that the errors of the other fields are reported too.
    let username = username?;
    let mapping = ClaimMapper { username, groups, uid, extra, claim_rules, user_rules };
    if uses_unverified_email(&mapping) {
        let detail = "claims.email_verified must be used in claimMappings.username.expression \
            or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression \
            when claims.email is used in claimMappings.username.expression";
        errors.push(FieldError::invalid(field("username.expression"), username_expression, detail));
    }
    Some(mapping)
}

/// Whether the user name expression uses `claims.email` while no expression checks `claims.email_verified`.
fn uses_unverified_email(mapping: &ClaimMapper) -> bool {
    let UserAttributeSource::Expression(username) = &mapping.username else { return false };
    if !uses_claim(username, "email") {
        return false;
    }

    let is_verified = uses_claim(username, "email_verified")
        || mapping.claim_rules.expressions.iter().any(|rule| uses_claim(&rule.condition, "email_verified"))
        || mapping.extra.iter().any(|extra| uses_claim(&extra.expression, "email_verified"));
    !is_verified
}

fn uses_claim(expression: &AuthConfigExpression, claim: &str) -> bool {
    CLAIMS_ENV.references_field(&expression.program, "claims", claim)
}

/// Whether a claim mapping requires a `prefix`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Prefix {
    Required,
    Optional,
}

/// Compiles the mapping of one user attribute. Returns `None` if it is unset or invalid.
fn compile_claim_source(
    source: PrefixedClaimOrExpression,
    path: &str,
    requirement: Prefix,
    errors: &mut FieldErrors,
) -> Option<UserAttributeSource> {
    let PrefixedClaimOrExpression { claim, prefix, expression } = source;
    if claim.is_empty() && expression.is_empty() {
        return None;
    }
    if !claim.is_empty() && !expression.is_empty() {
        errors.push(FieldError::invalid(path, "", "claim and expression can't both be set"));
        return None;
    }

    if !claim.is_empty() {
        if prefix.is_none() && requirement == Prefix::Required {
            let detail =
                "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
            errors.push(FieldError::required(format!("{path}.prefix"), detail));
            return None;
        }
        return Some(UserAttributeSource::Claim { name: claim, prefix: prefix.unwrap_or_default() });
    }

    if let Some(prefix) = prefix {
        let detail = "may not be specified when expression is set";
        errors.push(FieldError::invalid(format!("{path}.prefix"), prefix, detail));
        return None;
    }
    match AuthConfigExpression::new(&CLAIMS_ENV, &format!("{path}.expression"), &expression) {
        Ok(expression) => Some(UserAttributeSource::Expression(expression)),
        Err(error) => {
            errors.push(error);
            None
        }
    }
}

/// Validates and compiles `claimValidationRules`.
fn compile_claim_rules(rules: Vec<ClaimValidationRule>, path: &str, errors: &mut FieldErrors) -> ClaimRules {
    let mut seen_claims = BTreeSet::new();
    let mut seen_expressions = BTreeSet::new();
    let mut required_claims = Vec::new();
    let mut compiled = Vec::new();
    for (index, rule) in rules.into_iter().enumerate() {
        let path = format!("{path}[{index}]");
        let ClaimValidationRule { claim, required_value, expression, message } = rule;

        if claim.is_empty() && expression.is_empty() {
            errors.push(FieldError::required(&path, "claim or expression is required"));
        } else if !claim.is_empty() && !expression.is_empty() {
            errors.push(FieldError::invalid(&path, claim, "claim and expression can't both be set"));
        } else if !claim.is_empty() {
            if !message.is_empty() {
                let detail = "may not be specified when claim is set";
                errors.push(FieldError::invalid(format!("{path}.message"), message, detail));
            }
            require_unique(&mut seen_claims, &claim, &format!("{path}.claim"), errors);
            required_claims.push(RequiredClaim { claim, required_value });
        } else {
            if !required_value.is_empty() {
                let detail = "may not be specified when expression is set";
                errors.push(FieldError::invalid(format!("{path}.requiredValue"), required_value, detail));
            }
            let path = format!("{path}.expression");
            require_unique(&mut seen_expressions, &expression, &path, errors);
            match AuthConfigExpression::condition(&CLAIMS_ENV, &path, &expression) {
                Ok(condition) => compiled.push(CompiledValidationRule { condition, message }),
                Err(error) => errors.push(error),
            }
        }
    }
    ClaimRules { required_claims, expressions: compiled }
}

fn compile_user_rules(
    rules: Vec<UserValidationRule>,
    path: &str,
    errors: &mut FieldErrors,
) -> Vec<CompiledValidationRule> {
    let mut seen = BTreeSet::new();
    let mut compiled = Vec::new();
    for (index, UserValidationRule { expression, message }) in rules.into_iter().enumerate() {
        let path = format!("{path}[{index}].expression");
        if expression.is_empty() {
            errors.push(FieldError::required(path, ""));
            continue;
        }

        require_unique(&mut seen, &expression, &path, errors);
        match AuthConfigExpression::condition(&USER_ENV, &path, &expression) {
            Ok(condition) => compiled.push(CompiledValidationRule { condition, message }),
            Err(error) => errors.push(error),
        }
    }
    compiled
}

fn compile_extra(
    extra: Vec<ExtraMapping>,
    path: &str,
    errors: &mut FieldErrors,
) -> Vec<CompiledExtraMapping> {
    let mut seen = BTreeSet::new();
    let mut compiled = Vec::new();
    for (index, ExtraMapping { key, value_expression }) in extra.into_iter().enumerate() {
        let key_path = format!("{path}[{index}].key");
        if let Some(detail) = extra_key_error(&key) {
            errors.push(FieldError::invalid(&key_path, key.as_str(), detail));
        }
        require_unique(&mut seen, &key, &key_path, errors);

        let value_path = format!("{path}[{index}].valueExpression");
        if value_expression.is_empty() {
            errors.push(FieldError::required(value_path, ""));
            continue;
        }
        match AuthConfigExpression::new(&CLAIMS_ENV, &value_path, &value_expression) {
            Ok(expression) => compiled.push(CompiledExtraMapping { key, expression }),
            Err(error) => errors.push(error),
        }
    }
    compiled
}

/// Returns the validation message for the key of an `extra` mapping, unless it is a lower-case path prefixed
/// with a non-reserved domain.
fn extra_key_error(key: &str) -> Option<&'static str> {
    let (domain, rest) = key.split_once('/').unwrap_or_default();
    if rest.is_empty() || !dns1123_subdomain(domain).is_empty() {
        Some("must be a domain-prefixed path (such as \"acme.io/foo\")")
    } else if key.chars().any(char::is_uppercase) {
        Some("must be lowercase")
    } else if is_within_domain(domain, "kubernetes.io") || is_within_domain(domain, "k8s.io") {
        Some("k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use")
    } else {
        None
    }
}

fn is_within_domain(domain: &str, parent: &str) -> bool {
    domain == parent || domain.strip_suffix(parent).is_some_and(|subdomain| subdomain.ends_with('.'))
}
