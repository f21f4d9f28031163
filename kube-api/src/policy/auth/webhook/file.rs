//! Parses an `AuthorizationConfiguration` file into an ordered authorizer chain.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kube_api_schema::field::FieldError;
use kube_api_values::names::dns1123_subdomain;
use serde::Deserialize;

use super::conditions::AuthzMatchConditions;
use super::{ReviewVersion, WebhookAuthorizer, WebhookSettings};
use crate::policy::auth::AuthorizationStep;
use crate::policy::auth::configuration::{ConfigurationError, parse_config};

const MAX_TIMEOUT: Duration = Duration::from_secs(30);
const TYPES: [&str; 5] = ["AlwaysAllow", "AlwaysDeny", "Node", "RBAC", "Webhook"];

/// The authorizer chain described by an `--authorization-config` file.
#[derive(Debug)]
#[non_exhaustive]
pub struct AuthorizationConfiguration {
    /// The authorizers in order, for [`Builder::authorizers`](crate::Builder::authorizers).
    pub authorizers: Vec<AuthorizationStep>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AuthorizationConfigFile {
    #[serde(default)]
    authorizers: Vec<AuthorizerConfigEntry>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AuthorizerConfigEntry {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    webhook: Option<WebhookAuthorizerConfig>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct WebhookAuthorizerConfig {
    #[serde(rename = "authorizedTTL")]
    authorized_ttl: String,
    cache_authorized_requests: Option<bool>,
    #[serde(rename = "unauthorizedTTL")]
    unauthorized_ttl: String,
    cache_unauthorized_requests: Option<bool>,
    timeout: String,
    subject_access_review_version: String,
    match_condition_subject_access_review_version: String,
    failure_policy: String,
    connection_info: WebhookConnectionInfo,
    match_conditions: Vec<MatchCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct WebhookConnectionInfo {
    #[serde(rename = "type")]
    kind: String,
    kube_config_file: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MatchCondition {
    expression: String,
}

impl AuthorizationConfiguration {
    /// Parses an `--authorization-config` file and loads the kubeconfigs that it references.
    ///
    /// # Errors
    /// Fails if the file is invalid, listing all field errors.
    pub fn from_yaml(yaml: &str) -> Result<Self, ConfigurationError> {
        let AuthorizationConfigFile { authorizers: entries } =
            parse_config(yaml, "AuthorizationConfiguration")?;
        let mut errors = Vec::new();
        if entries.is_empty() {
            let detail = "at least one authorization mode must be defined";
            errors.push(FieldError::required("authorizers", detail));
        }
        check_names(&entries, &mut errors);

        let mut authorizers = Vec::new();
        for (index, entry) in entries.into_iter().enumerate() {
            let path = format!("authorizers[{index}]");
            if let Some(step) = entry.into_step(&path, &mut errors)? {
                authorizers.push(step);
            }
        }

        if !errors.is_empty() {
            return Err(ConfigurationError::Fields(errors));
        }
        Ok(Self { authorizers })
    }
}

/// Validates the type and name of each entry. Only the type `Webhook` may be repeated.
fn check_names(entries: &[AuthorizerConfigEntry], errors: &mut Vec<FieldError>) {
    let mut kinds = BTreeSet::new();
    let mut names = BTreeSet::new();
    for (index, AuthorizerConfigEntry { kind, name, .. }) in entries.iter().enumerate() {
        let path = format!("authorizers[{index}].type");
        let name_path = format!("authorizers[{index}].name");
        let expected = kind.to_lowercase();
        if kind.is_empty() {
            errors.push(FieldError::required(path, ""));
        } else if !TYPES.contains(&kind.as_str()) {
            errors.push(FieldError::not_supported(path, kind.as_str(), &TYPES));
        } else if !kinds.insert(kind) && kind != "Webhook" {
            errors.push(FieldError::duplicate(path, kind.as_str()));
        } else if name.is_empty() {
            errors.push(FieldError::required(name_path, ""));
        } else if !names.insert(name) {
            errors.push(FieldError::duplicate(name_path, name.as_str()));
        } else if kind != "Webhook" && *name != expected {
            let detail = format!("expected name {expected} for authorizer {kind}");
            errors.push(FieldError::invalid(name_path, name.as_str(), detail));
        } else if let [message, ..] = dns1123_subdomain(name).as_slice() {
            let detail = format!("authorizer name is invalid: {message}");
            errors.push(FieldError::invalid(name_path, name.as_str(), detail));
        }
    }
}

impl AuthorizerConfigEntry {
    /// Builds the authorizer for this entry. Returns `None` and appends to `errors` if its fields are invalid.
    fn into_step(
        self,
        path: &str,
        errors: &mut Vec<FieldError>,
    ) -> Result<Option<AuthorizationStep>, ConfigurationError> {
        let webhook_path = format!("{path}.webhook");
        if self.kind != "Webhook" {
            if self.webhook.is_some() {
                let detail = "may only be specified when type=Webhook";
                errors.push(FieldError::invalid(webhook_path, "non-null", detail));
            }
            // `check_names` has already reported an unknown type.
            return Ok(self.kind.parse().ok().map(AuthorizationStep::Mode));
        }

        let Some(webhook) = self.webhook else {
            errors.push(FieldError::required(webhook_path, "required when type=Webhook"));
            return Ok(None);
        };

        let errors_before = errors.len();
        let settings = webhook.settings(self.name, path, errors);
        let kubeconfig = webhook.connection_info.into_kubeconfig(path, errors);
        if errors.len() > errors_before {
            return Ok(None);
        }

        let authorizer = WebhookAuthorizer::new(&kubeconfig, settings)?;
        Ok(Some(AuthorizationStep::Own(Arc::new(authorizer))))
    }
}

impl WebhookAuthorizerConfig {
    /// Validates the webhook's settings. The result is usable only if nothing was added to `errors`.
    fn settings(&self, name: String, path: &str, errors: &mut Vec<FieldError>) -> WebhookSettings {
        let field = |name: &str| format!("{path}.{name}");
        let defaults = WebhookSettings::default();

        let timeout = parse_duration(&self.timeout).unwrap_or_default();
        if timeout.is_zero() || timeout > MAX_TIMEOUT {
            let detail = "must be > 0s and <= 30s";
            errors.push(FieldError::invalid(field("timeout"), self.timeout.as_str(), detail));
        }

        // A TTL must be positive, so only the `cache*Requests` fields can disable caching.
        let mut authorized_time =
            parse_ttl(&self.authorized_ttl, defaults.authorized_time, field("authorizedTTL"), errors);
        if self.cache_authorized_requests == Some(false) {
            authorized_time = Duration::ZERO;
        }
        let mut unauthorized_time =
            parse_ttl(&self.unauthorized_ttl, defaults.unauthorized_time, field("unauthorizedTTL"), errors);
        if self.cache_unauthorized_requests == Some(false) {
            unauthorized_time = Duration::ZERO;
        }

        // The authorizer compiles the conditions itself. This reports their errors with the path in the file.
        let match_conditions: Vec<String> =
            self.match_conditions.iter().map(|condition| condition.expression.clone()).collect();
        AuthzMatchConditions::new(&match_conditions, &field("matchConditions"), errors);

        let version = &self.subject_access_review_version;
        check_enum(field("subjectAccessReviewVersion"), version, &["v1", "v1beta1"], errors);
        let conditions_version = &self.match_condition_subject_access_review_version;
        if !match_conditions.is_empty() || !conditions_version.is_empty() {
            check_enum(
                field("matchConditionSubjectAccessReviewVersion"),
                conditions_version,
                &["v1"],
                errors,
            );
        }
        check_enum(field("failurePolicy"), &self.failure_policy, &["NoOpinion", "Deny"], errors);

        WebhookSettings {
            name,
            version: version.parse().unwrap_or(ReviewVersion::V1),
            timeout,
            authorized_time,
            unauthorized_time,
            denies_on_failure: self.failure_policy == "Deny",
            match_conditions,
        }
    }
}

impl WebhookConnectionInfo {
    /// Validates the connection, and returns the path of its kubeconfig.
    fn into_kubeconfig(self, path: &str, errors: &mut Vec<FieldError>) -> PathBuf {
        check_enum(format!("{path}.connectionInfo.type"), &self.kind, &["KubeConfigFile"], errors);

        let kubeconfig = self.kube_config_file.unwrap_or_default();
        if !kubeconfig.is_absolute() {
            let detail = "must be an absolute path";
            errors.push(FieldError::required(format!("{path}.connectionInfo.kubeConfigFile"), detail));
        }
        kubeconfig
    }
}

/// Parses a Go duration. Returns `None` if it is malformed or negative.
fn parse_duration(text: &str) -> Option<Duration> {
    let duration = kube_api_values::duration::parse_stored(text).ok()?;
    duration.try_into().ok()
}

fn parse_ttl(text: &str, default: Duration, path: String, errors: &mut Vec<FieldError>) -> Duration {
    if text.is_empty() {
        return default;
    }

    let ttl = parse_duration(text).unwrap_or_default();
    if ttl.is_zero() {
        errors.push(FieldError::invalid(path, text, "must be > 0s"));
    }
    ttl
}

/// Requires a field to have one of the `supported` values.
fn check_enum(path: String, value: &str, supported: &[&str], errors: &mut Vec<FieldError>) {
    if value.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else if !supported.contains(&value) {
        errors.push(FieldError::not_supported(path, value, supported));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read_file(authorizers: Value) -> Result<Vec<String>, String> {
        let file = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": authorizers,
        });
        let read =
            AuthorizationConfiguration::from_yaml(&file.to_string()).map_err(|error| error.to_string())?;
        Ok(read.authorizers.iter().map(|step| format!("{step:?}")).collect())
    }

    fn webhook(changes: Value) -> Value {
        let mut webhook = json!({
            "timeout": "3s", "subjectAccessReviewVersion": "v1", "failurePolicy": "Deny",
            "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "/no/such/file"},
        });
        for (name, value) in changes.as_object().unwrap() {
            webhook[name] = value.clone();
        }
        json!([{"type": "Webhook", "name": "a.b", "webhook": webhook}])
    }

    #[test]
    fn authorization_config_parses_builtin_modes() {
        let steps = read_file(json!([{"type": "Node", "name": "node"}, {"type": "RBAC", "name": "rbac"}]));
        assert_eq!(steps.unwrap(), ["Mode(Node)", "Mode(Rbac)"]);
    }

    #[test]
    fn authorization_config_reports_invalid_fields() {
        let twice = json!([{"type": "RBAC", "name": "rbac"}, {"type": "RBAC", "name": "other"}]);
        let conditions = json!([{"expression": "request.user == 1"}]);
        for (authorizers, reason) in [
            (json!([]), "authorizers: Required value"),
            (json!([{"type": "ABAC", "name": "abac"}]), "authorizers[0].type: Unsupported value"),
            (json!([{"type": "RBAC", "name": "x"}]), "expected name rbac for authorizer RBAC"),
            (twice, "authorizers[1].type: Duplicate value"),
            (
                webhook(json!({"timeout": "31s"})),
                "authorizers[0].timeout: Invalid value: \"31s\": must be > 0s and <= 30s",
            ),
            (webhook(json!({"timeout": ""})), "authorizers[0].timeout: Invalid value"),
            (webhook(json!({"failurePolicy": "Fail"})), "authorizers[0].failurePolicy: Unsupported value"),
            (
                webhook(json!({"matchConditions": conditions})),
                "authorizers[0].matchConditions[0].expression: Invalid value",
            ),
            (webhook(json!({"surprise": 1})), "unknown field `surprise`"),
            (webhook(json!({})), "/no/such/file: No such file or directory"),
        ] {
            let error = read_file(authorizers.clone()).unwrap_err();
            assert!(error.contains(reason), "{authorizers}: {error}");
        }
    }
}
