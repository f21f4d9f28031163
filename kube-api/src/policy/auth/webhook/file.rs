//! An `AuthorizationConfiguration`: who decides, in which order.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use kube_api_schema::field::FieldError;
use kube_api_schema::names::dns1123_subdomain;
use serde::Deserialize;

use super::{ReviewVersion, WebhookAuthorizer, WebhookSettings};
use crate::policy::auth::configuration::{ConfigurationError, read};
use crate::policy::auth::{AuthorizationMode, AuthorizationStep, Authorizer};

const TYPES: [&str; 5] = ["AlwaysAllow", "AlwaysDeny", "Node", "RBAC", "Webhook"];

/// Who decides what somebody may do, as a file says it.
#[derive(Debug)]
#[non_exhaustive]
pub struct AuthorizationConfiguration {
    /// In their order, for [`Builder::authorizers`](crate::Builder::authorizers).
    pub authorizers: Vec<AuthorizationStep>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    authorizers: Vec<Entry>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    webhook: Option<Webhook>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Webhook {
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
    connection_info: Connection,
    match_conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Connection {
    #[serde(rename = "type")]
    kind: String,
    kube_config_file: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Condition {
    expression: String,
}

impl AuthorizationConfiguration {
    /// Reads the file of `--authorization-config`, and the kubeconfigs that it names.
    ///
    /// # Errors
    /// Everything that is wrong with it.
    pub fn from_yaml(yaml: &str) -> Result<Self, ConfigurationError> {
        let File { authorizers: entries } = read(yaml, "AuthorizationConfiguration")?;
        let mut errors = Vec::new();
        if entries.is_empty() {
            let detail = "at least one authorization mode must be defined";
            errors.push(FieldError::required("authorizers", detail));
        }
        check_names(&entries, &mut errors);
        let mut steps = Vec::new();
        for (at, entry) in entries.into_iter().enumerate() {
            let path = format!("authorizers[{at}]");
            steps.extend(entry.step(&path, &mut errors).transpose()?);
        }
        if errors.is_empty() {
            Ok(Self { authorizers: steps })
        } else {
            Err(ConfigurationError::Fields(errors))
        }
    }
}

fn check_names(entries: &[Entry], errors: &mut Vec<FieldError>) {
    let (mut kinds, mut names) = (BTreeSet::new(), BTreeSet::new());
    for (at, Entry { kind, name, .. }) in entries.iter().enumerate() {
        let (path, place) = (format!("authorizers[{at}].type"), format!("authorizers[{at}].name"));
        let expected = kind.to_lowercase();
        if kind.is_empty() {
            errors.push(FieldError::required(path, ""));
        } else if !TYPES.contains(&kind.as_str()) {
            errors.push(FieldError::not_supported(path, kind.as_str(), &TYPES));
        } else if !kinds.insert(kind) && kind != "Webhook" {
            errors.push(FieldError::duplicate(path, kind.as_str()));
        } else if name.is_empty() {
            errors.push(FieldError::required(place, ""));
        } else if !names.insert(name) {
            errors.push(FieldError::duplicate(place, name.as_str()));
        } else if kind != "Webhook" && *name != expected {
            let detail = format!("expected name {expected} for authorizer {kind}");
            errors.push(FieldError::invalid(place, name.as_str(), detail));
        } else if let [complaint, ..] = dns1123_subdomain(name).as_slice() {
            let detail = format!("authorizer name is invalid: {complaint}");
            errors.push(FieldError::invalid(place, name.as_str(), detail));
        }
    }
}

impl Entry {
    /// The authorizer, if it can be made; what is wrong with its fields is among the errors.
    fn step(
        self,
        path: &str,
        errors: &mut Vec<FieldError>,
    ) -> Option<Result<AuthorizationStep, ConfigurationError>> {
        let place = format!("{path}.webhook");
        if self.kind != "Webhook" {
            if self.webhook.is_some() {
                let detail = "may only be specified when type=Webhook";
                errors.push(FieldError::invalid(place, "non-null", detail));
            }
            return self.kind.parse::<AuthorizationMode>().ok().map(|mode| Ok(mode.into()));
        }
        let Some(webhook) = self.webhook else {
            errors.push(FieldError::required(place, "required when type=Webhook"));
            return None;
        };
        let before = errors.len();
        let (kubeconfig, settings) = webhook.settings(self.name, path, errors);
        if errors.len() > before {
            return None;
        }
        let webhook = WebhookAuthorizer::new(&kubeconfig?, settings);
        Some(webhook.map(|webhook| AuthorizationStep::from(Arc::new(webhook) as Arc<dyn Authorizer>)))
    }
}

impl Webhook {
    fn settings(
        self,
        name: String,
        path: &str,
        errors: &mut Vec<FieldError>,
    ) -> (Option<PathBuf>, WebhookSettings) {
        let usual = WebhookSettings::default();
        let mut time = |field: &str, text: &str, usual: Duration, most: Duration| {
            let found = if text.is_empty() { Some(usual) } else { duration(text) };
            let is_good = found.is_some_and(|found| !found.is_zero() && found <= most);
            if !is_good {
                let detail = if most == Duration::MAX { "must be > 0s" } else { "must be > 0s and <= 30s" };
                errors.push(FieldError::invalid(format!("{path}.{field}"), text, detail));
            }
            found.unwrap_or_default()
        };
        let timeout = time("timeout", &self.timeout, Duration::ZERO, Duration::from_secs(30));
        let yes = time("authorizedTTL", &self.authorized_ttl, usual.authorized_time, Duration::MAX);
        let no = time("unauthorizedTTL", &self.unauthorized_ttl, usual.unauthorized_time, Duration::MAX);
        let kept = |is_kept: Option<bool>, time| if is_kept == Some(false) { Duration::ZERO } else { time };
        let conditions: Vec<String> = self.match_conditions.into_iter().map(|c| c.expression).collect();
        super::conditions::Conditions::new(&conditions, &format!("{path}.matchConditions"), errors);
        let chosen = |field: &str, given: &str, known: &[&str], errors: &mut Vec<FieldError>| {
            let path = format!("{path}.{field}");
            if given.is_empty() {
                errors.push(FieldError::required(path, ""));
            } else if !known.contains(&given) {
                errors.push(FieldError::not_supported(path, given, known));
            }
        };
        let version = self.subject_access_review_version;
        chosen("subjectAccessReviewVersion", &version, &["v1", "v1beta1"], errors);
        let of_conditions = self.match_condition_subject_access_review_version;
        if !(conditions.is_empty() && of_conditions.is_empty()) {
            chosen("matchConditionSubjectAccessReviewVersion", &of_conditions, &["v1"], errors);
        }
        chosen("failurePolicy", &self.failure_policy, &["NoOpinion", "Deny"], errors);
        chosen("connectionInfo.type", &self.connection_info.kind, &["KubeConfigFile"], errors);
        let kubeconfig = self.connection_info.kube_config_file;
        if !kubeconfig.as_ref().is_some_and(|path| path.is_absolute()) {
            let detail = "must be an absolute path";
            errors.push(FieldError::required(format!("{path}.connectionInfo.kubeConfigFile"), detail));
        }
        let settings = WebhookSettings {
            name,
            version: version.parse().unwrap_or(ReviewVersion::V1),
            timeout,
            authorized_time: kept(self.cache_authorized_requests, yes),
            unauthorized_time: kept(self.cache_unauthorized_requests, no),
            denies_on_failure: self.failure_policy == "Deny",
            match_conditions: conditions,
        };
        (kubeconfig, settings)
    }
}

/// A time as Go writes it: `1m30s`.
fn duration(text: &str) -> Option<Duration> {
    text.parse::<SignedDuration>().ok()?.try_into().ok()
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
    fn modes_are_named_after_themselves() {
        let steps = read_file(json!([{"type": "Node", "name": "node"}, {"type": "RBAC", "name": "rbac"}]));
        assert_eq!(steps.unwrap(), ["Mode(Node)", "Mode(Rbac)"]);
    }

    #[test]
    fn mistakes_are_named() {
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
