//! Validates an `AuthenticationConfiguration` and compiles its claim mappings.

use std::collections::BTreeSet;

use http::Uri;
use kube_api_schema::field::FieldError;

use super::super::configuration::ok_or_collect;
use super::super::expression::AuthConfigExpression;
use super::file::{
    AuthenticationConfigFile, ClaimMappings, ClaimValidationRule, ExtraMapping, JwtAuthenticatorConfig,
    JwtIssuerConfig, PrefixedClaimOrExpression, UserValidationRule,
};
use super::mapping::{CLAIMS_ENV, ClaimMapper, CompiledValidationRule, USER_ENV, UserAttributeSource};
use crate::net::egress::EgressType;
use crate::net::outbound::client_config;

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
    let mut validated = Vec::new();
    let mut issuers = BTreeSet::new();
    let mut discovery_urls = BTreeSet::new();
    for (index, jwt) in file.jwt.into_iter().enumerate() {
        let path = format!("jwt[{index}]");
        validate_issuer(&jwt.issuer, disallowed_issuers, &format!("{path}.issuer"), &mut errors);
        require_unique(&mut issuers, &jwt.issuer.url, &format!("{path}.issuer.url"), &mut errors);
        let discovery_url = jwt.issuer.discovery_url.as_deref().unwrap_or_default();
        require_unique(
            &mut discovery_urls,
            discovery_url,
            &format!("{path}.issuer.discoveryURL"),
            &mut errors,
        );
        let JwtAuthenticatorConfig { issuer, claim_validation_rules, claim_mappings, user_validation_rules } =
            jwt;
        let rules = (claim_validation_rules, user_validation_rules);
        let mapping = compile_mapping(claim_mappings, rules, &path, &mut errors);
        validated.extend(mapping.map(|mapping| ValidatedProvider { issuer, mapping }));
    }
    if let Some(anonymous) = &file.anonymous
        && !anonymous.enabled
        && !anonymous.conditions.is_empty()
    {
        let paths: Vec<&str> = anonymous.conditions.iter().map(|condition| condition.path.as_str()).collect();
        let detail = "enabled should be set to true when conditions are defined";
        errors.push(FieldError::invalid("anonymous.conditions", paths, detail));
    }
    if errors.is_empty() { Ok(validated) } else { Err(errors) }
}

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
    let url = format!("{path}.url");
    if issuer.url.is_empty() {
        errors.push(FieldError::required(&url, ""));
    } else {
        if disallowed_issuers.contains(&issuer.url) {
            let detail = format!("URL must not overlap with disallowed issuers: {disallowed_issuers:?}");
            errors.push(FieldError::invalid(&url, issuer.url.as_str(), detail));
        }
        validate_url(&issuer.url, &url, errors);
    }
    if let Some(discovery_url) =
        issuer.discovery_url.as_deref().filter(|discovery_url| !discovery_url.is_empty())
    {
        let path = format!("{path}.discoveryURL");
        if discovery_url.trim_end_matches('/') == issuer.url.trim_end_matches('/') {
            errors.push(FieldError::invalid(&path, discovery_url, "discoveryURL must be different from URL"));
        }
        validate_url(discovery_url, &path, errors);
    }
    validate_audiences(issuer, path, errors);
    let authorities = issuer.certificate_authority.as_str();
    if !authorities.is_empty()
        && let Err(error) = client_config(Some(authorities), None)
    {
        errors.push(FieldError::invalid(format!("{path}.certificateAuthority"), "<omitted>", error));
    }
    errors.extend(validate_egress(&issuer.egress_selector_type, path));
}

fn validate_egress(name: &str, path: &str) -> Option<FieldError> {
    let detail = match EgressType::parse(name) {
        None if name.is_empty() => return None,
        None | Some(EgressType::Etcd) => "egress selector must be either controlplane or cluster",
        Some(network) if network.is_configured() => return None,
        Some(_) => "the egress selector configuration has no such selection",
    };
    Some(FieldError::invalid(format!("{path}.egressSelectorType"), name, detail))
}

fn validate_url(url: &str, path: &str, errors: &mut FieldErrors) {
    let mut invalid = |detail: &str| errors.push(FieldError::invalid(path, url, detail));
    let parsed: Uri = match url.parse() {
        Ok(parsed) => parsed,
        Err(_) => return invalid("it is no URL"),
    };
    if parsed.scheme_str() != Some("https") {
        invalid("URL scheme must be https");
    }
    if parsed.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        invalid("URL must not contain a username or password");
    }
    if parsed.query().is_some_and(|query| !query.is_empty()) {
        invalid("URL must not contain a query");
    }
    if url.split_once('#').is_some_and(|(_, fragment)| !fragment.is_empty()) {
        invalid("URL must not contain a fragment");
    }
}

fn validate_audiences(issuer: &JwtIssuerConfig, path: &str, errors: &mut FieldErrors) {
    let audiences = &issuer.audiences;
    let policy = issuer.audience_match_policy.as_str();
    let list = format!("{path}.audiences");
    if audiences.is_empty() {
        errors.push(FieldError::required(&list, format!("at least one {list} is required")));
        return;
    }
    let mut seen = BTreeSet::new();
    for (index, audience) in audiences.iter().enumerate() {
        let path = format!("{list}[{index}]");
        if audience.is_empty() {
            errors.push(FieldError::required(&path, ""));
        }
        require_unique(&mut seen, audience, &path, errors);
    }
    let detail = match (audiences.len(), policy) {
        (_, "MatchAny") | (1, "") => return,
        (1, _) => "audienceMatchPolicy must be empty or MatchAny for single audience",
        _ => "audienceMatchPolicy must be MatchAny for multiple audiences",
    };
    errors.push(FieldError::invalid(format!("{path}.audienceMatchPolicy"), policy, detail));
}

/// Compiles a provider's claim mappings and validation rules. Returns `None` after adding to `errors` if
/// the user name mapping is invalid.
fn compile_mapping(
    mappings: ClaimMappings,
    (claim_rules, user_rules): (Vec<ClaimValidationRule>, Vec<UserValidationRule>),
    path: &str,
    errors: &mut FieldErrors,
) -> Option<ClaimMapper> {
    let field_path = format!("{path}.claimMappings");
    let (required, claim_rules) =
        self::compile_claim_rules(claim_rules, &format!("{path}.claimValidationRules"), errors);
    let expression = mappings.username.expression.clone();
    let is_missing = expression.is_empty() && mappings.username.claim.is_empty();
    let username = compile_claim_source(
        mappings.username,
        &format!("{field_path}.username"),
        ClaimPrefixRequirement::Required,
        errors,
    );
    if is_missing {
        errors
            .push(FieldError::required(format!("{field_path}.username"), "claim or expression is required"));
    }
    let groups = compile_claim_source(
        mappings.groups,
        &format!("{field_path}.groups"),
        ClaimPrefixRequirement::Required,
        errors,
    );
    let uid = compile_claim_source(
        mappings.uid,
        &format!("{field_path}.uid"),
        ClaimPrefixRequirement::Optional,
        errors,
    );
    let extra = self::compile_extra(mappings.extra, &format!("{field_path}.extra"), errors);
    let user_rules = self::compile_user_rules(user_rules, &format!("{path}.userValidationRules"), errors);
    let mapping = ClaimMapper {
        username: username?,
        groups,
        uid,
        extra,
        required_claims: required,
        claim_rules,
        user_rules,
    };
    if uses_unverified_email(&mapping) {
        let detail = "claims.email_verified must be used in claimMappings.username.expression or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression";
        errors.push(FieldError::invalid(format!("{field_path}.username.expression"), expression, detail));
    }
    Some(mapping)
}

/// Whether the user name expression uses `claims.email` while no expression checks `claims.email_verified`.
fn uses_unverified_email(mapping: &ClaimMapper) -> bool {
    let UserAttributeSource::Expression(name) = &mapping.username else { return false };
    let uses_claim = |expression: &AuthConfigExpression, claim: &str| {
        CLAIMS_ENV.references_field(&expression.program, "claims", claim)
    };
    let rules = mapping.claim_rules.iter().map(|rule| &rule.condition);
    let mut all = rules.chain(mapping.extra.iter().map(|(_, value)| value)).chain([name]);
    uses_claim(name, "email") && !all.any(|expression| uses_claim(expression, "email_verified"))
}

/// Whether a claim mapping requires a `prefix`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimPrefixRequirement {
    Required,
    Optional,
}

fn compile_claim_source(
    source: PrefixedClaimOrExpression,
    path: &str,
    requirement: ClaimPrefixRequirement,
    errors: &mut FieldErrors,
) -> Option<UserAttributeSource> {
    let PrefixedClaimOrExpression { claim, prefix, expression } = source;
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
            let expression =
                AuthConfigExpression::new(&CLAIMS_ENV, &format!("{path}.expression"), &expression);
            return ok_or_collect(expression, errors).map(UserAttributeSource::Expression);
        }
        (false, true, None) if requirement == ClaimPrefixRequirement::Required => {
            let detail =
                "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
            errors.push(FieldError::required(format!("{path}.prefix"), detail));
        }
        (false, true, prefix) => return Some(UserAttributeSource::Claim(claim, prefix.unwrap_or_default())),
    }
    None
}

/// Validates `claimValidationRules`, and returns the required claim values and the compiled CEL rules.
fn compile_claim_rules(
    rules: Vec<ClaimValidationRule>,
    path: &str,
    errors: &mut FieldErrors,
) -> (Vec<(String, String)>, Vec<CompiledValidationRule>) {
    let mut claims = BTreeSet::new();
    let mut expressions = BTreeSet::new();
    let mut required = Vec::new();
    let mut validated = Vec::new();
    for (index, rule) in rules.into_iter().enumerate() {
        let path = format!("{path}[{index}]");
        let ClaimValidationRule { claim, required_value, expression, message } = rule;
        let invalid = |field: &str, value: String, other: &str| {
            let detail = format!("may not be specified when {other} is set");
            FieldError::invalid(format!("{path}.{field}"), value, detail)
        };
        match (claim.is_empty(), expression.is_empty()) {
            (false, false) => {
                errors.push(FieldError::invalid(&path, claim, "claim and expression can't both be set"));
            }
            (true, true) => errors.push(FieldError::required(&path, "claim or expression is required")),
            (false, true) => {
                errors.extend((!message.is_empty()).then(|| invalid("message", message, "claim")));
                require_unique(&mut claims, &claim, &format!("{path}.claim"), errors);
                required.push((claim, required_value));
            }
            (true, false) => {
                errors.extend(
                    (!required_value.is_empty())
                        .then(|| invalid("requiredValue", required_value, "expression")),
                );
                let path = format!("{path}.expression");
                require_unique(&mut expressions, &expression, &path, errors);
                let condition =
                    ok_or_collect(AuthConfigExpression::condition(&CLAIMS_ENV, &path, &expression), errors);
                validated.extend(condition.map(|condition| CompiledValidationRule { condition, message }));
            }
        }
    }
    (required, validated)
}

fn compile_user_rules(
    rules: Vec<UserValidationRule>,
    path: &str,
    errors: &mut FieldErrors,
) -> Vec<CompiledValidationRule> {
    let mut seen = BTreeSet::new();
    let mut validated = Vec::new();
    for (index, UserValidationRule { expression, message }) in rules.into_iter().enumerate() {
        let path = format!("{path}[{index}].expression");
        if expression.is_empty() {
            errors.push(FieldError::required(path, ""));
            continue;
        }
        require_unique(&mut seen, &expression, &path, errors);
        let condition = ok_or_collect(AuthConfigExpression::condition(&USER_ENV, &path, &expression), errors);
        validated.extend(condition.map(|condition| CompiledValidationRule { condition, message }));
    }
    validated
}

fn compile_extra(
    extra: Vec<ExtraMapping>,
    path: &str,
    errors: &mut FieldErrors,
) -> Vec<(String, AuthConfigExpression)> {
    let mut seen = BTreeSet::new();
    let mut validated = Vec::new();
    for (index, ExtraMapping { key, value_expression }) in extra.into_iter().enumerate() {
        let field_path = format!("{path}[{index}].key");
        let value = format!("{path}[{index}].valueExpression");
        errors.extend(
            extra_key_error(&key).map(|detail| FieldError::invalid(&field_path, key.as_str(), detail)),
        );
        require_unique(&mut seen, &key, &field_path, errors);
        if value_expression.is_empty() {
            errors.push(FieldError::required(value, ""));
            continue;
        }
        let expression =
            ok_or_collect(AuthConfigExpression::new(&CLAIMS_ENV, &value, &value_expression), errors);
        validated.extend(expression.map(|expression| (key, expression)));
    }
    validated
}

/// Validates the key of an `extra` mapping, which must be a lower-case path prefixed with a
/// non-reserved domain.
fn extra_key_error(key: &str) -> Option<&'static str> {
    let (domain, rest) = key.split_once('/').unwrap_or_default();
    let is_within =
        |root: &str| domain == root || domain.strip_suffix(root).is_some_and(|sub| sub.ends_with('.'));
    if rest.is_empty() || !kube_api_values::names::dns1123_subdomain(domain).is_empty() {
        Some("must be a domain-prefixed path (such as \"acme.io/foo\")")
    } else if key.chars().any(char::is_uppercase) {
        Some("must be lowercase")
    } else if is_within("kubernetes.io") || is_within("k8s.io") {
        Some("k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use")
    } else {
        None
    }
}
