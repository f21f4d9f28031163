//! Parses an `AuthorizationConfiguration` file into an ordered authorizer chain.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kube_api_schema::field::FieldError;
use kube_api_values::names::dns1123_subdomain;
use serde::Deserialize;

use super::{ReviewVersion, WebhookAuthorizer, WebhookSettings};
use crate::policy::auth::configuration::{ConfigurationError, parse_config};
use crate::policy::auth::{AuthorizationMode, AuthorizationStep, Authorizer};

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
        let mut steps = Vec::new();
        for (at, entry) in entries.into_iter().enumerate() {
            let path = format!("authorizers[{at}]");
            steps.extend(entry.into_step(&path, &mut errors).transpose()?);
        }
        if errors.is_empty() {
            Ok(Self { authorizers: steps })
        } else {
            Err(ConfigurationError::Fields(errors))
        }
    }
}

fn check_names(entries: &[AuthorizerConfigEntry], errors: &mut Vec<FieldError>) {
    let mut kinds = BTreeSet::new();
    let mut names = BTreeSet::new();
    for (at, AuthorizerConfigEntry { kind, name, .. }) in entries.iter().enumerate() {
        let path = format!("authorizers[{at}].type");
        let name_path = format!("authorizers[{at}].name");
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
    ) -> Option<Result<AuthorizationStep, ConfigurationError>> {
        let webhook_path = format!("{path}.webhook");
        if self.kind != "Webhook" {
            if self.webhook.is_some() {
                let detail = "may only be specified when type=Webhook";
                errors.push(FieldError::invalid(webhook_path, "non-null", detail));
            }
            return self.kind.parse::<AuthorizationMode>().ok().map(|mode| Ok(mode.into()));
        }
        let Some(webhook) = self.webhook else {
            errors.push(FieldError::required(webhook_path, "required when type=Webhook"));
            return None;
        };
        let before = errors.len();
        let (kubeconfig, settings) = webhook.into_settings(self.name, path, errors);
        if errors.len() > before {
            return None;
        }
        let webhook = WebhookAuthorizer::new(&kubeconfig?, settings);
        Some(webhook.map(|webhook| AuthorizationStep::from(Arc::new(webhook) as Arc<dyn Authorizer>)))
    }
}

impl WebhookAuthorizerConfig {
    fn into_settings(
        self,
        name: String,
        path: &str,
        errors: &mut Vec<FieldError>,
    ) -> (Option<PathBuf>, WebhookSettings) {
        let default = WebhookSettings::default();
        let mut time = |field: &str, text: &str, default: Duration, max: Duration| {
            let found = if text.is_empty() {
                Some(default)
            } else {
                kube_api_values::duration::parse_stored(text).ok().and_then(|time| time.try_into().ok())
            };
            let is_valid = found.is_some_and(|found| !found.is_zero() && found <= max);
            if !is_valid {
                let detail = if max == Duration::MAX { "must be > 0s" } else { "must be > 0s and <= 30s" };
                errors.push(FieldError::invalid(format!("{path}.{field}"), text, detail));
            }
            found.unwrap_or_default()
        };
        let timeout = time("timeout", &self.timeout, Duration::ZERO, Duration::from_secs(30));
        let allow_ttl = time("authorizedTTL", &self.authorized_ttl, default.authorized_time, Duration::MAX);
        let deny_ttl =
            time("unauthorizedTTL", &self.unauthorized_ttl, default.unauthorized_time, Duration::MAX);
        let effective_ttl =
            |is_cached: Option<bool>, time| if is_cached == Some(false) { Duration::ZERO } else { time };
        let conditions: Vec<String> = self.match_conditions.into_iter().map(|c| c.expression).collect();
        super::conditions::AuthzMatchConditions::new(&conditions, &format!("{path}.matchConditions"), errors);
        let check_enum = |field: &str, given: &str, supported: &[&str], errors: &mut Vec<FieldError>| {
            let path = format!("{path}.{field}");
            if given.is_empty() {
                errors.push(FieldError::required(path, ""));
            } else if !supported.contains(&given) {
                errors.push(FieldError::not_supported(path, given, supported));
            }
        };
        let version = self.subject_access_review_version;
        check_enum("subjectAccessReviewVersion", &version, &["v1", "v1beta1"], errors);
        let conditions_version = self.match_condition_subject_access_review_version;
        if !(conditions.is_empty() && conditions_version.is_empty()) {
            check_enum("matchConditionSubjectAccessReviewVersion", &conditions_version, &["v1"], errors);
        }
        check_enum("failurePolicy", &self.failure_policy, &["NoOpinion", "Deny"], errors);
        check_enum("connectionInfo.type", &self.connection_info.kind, &["KubeConfigFile"], errors);
        let kubeconfig = self.connection_info.kube_config_file;
        if !kubeconfig.as_ref().is_some_and(|path| path.is_absolute()) {
            let detail = "must be an absolute path";
            errors.push(FieldError::required(format!("{path}.connectionInfo.kubeConfigFile"), detail));
        }
        let settings = WebhookSettings {
            name,
            version: version.parse().unwrap_or(ReviewVersion::V1),
            timeout,
            authorized_time: effective_ttl(self.cache_authorized_requests, allow_ttl),
            unauthorized_time: effective_ttl(self.cache_unauthorized_requests, deny_ttl),
            denies_on_failure: self.failure_policy == "Deny",
            match_conditions: conditions,
        };
        (kubeconfig, settings)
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
