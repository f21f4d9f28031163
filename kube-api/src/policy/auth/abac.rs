//! The ABAC authorizer, which reads a policy file with one rule per line.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_http::request::RequestInfo;
use kube_api_http::user::AUTHENTICATED;
use kube_api_http::user::User;
use kube_api_schema::object::text;
use serde::Deserialize;
use serde_json::Value;

use super::configuration::ConfigurationError;
use super::{Authorizer, Decision, PolicyRule, Request, RuleList};

const VERSION: &str = "abac.authorization.kubernetes.io/v1beta1";

/// The authorizer for `--authorization-mode=ABAC`, which allows a request if any line of its policy file matches.
/// ```
/// let line = r#"{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy",
///     "spec": {"user": "ann", "namespace": "shop", "resource": "pods", "apiGroup": "*", "readonly": true}}"#;
/// assert!(kube_api::auth::AbacAuthorizer::from_lines(&line.replace('\n', " ")).is_ok());
/// ```
#[derive(Debug)]
pub struct AbacAuthorizer(Vec<AbacRule>);

/// One ABAC rule. `*` matches any value, and an empty field matches only an empty value.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AbacRule {
    user: String,
    group: String,
    readonly: bool,
    api_group: String,
    resource: String,
    namespace: String,
    non_resource_path: String,
}

impl AbacAuthorizer {
    /// Parses a policy file with one `Policy` object per line. Blank lines and lines that start with `#` are
    /// ignored.
    ///
    /// # Errors
    /// Fails on the first invalid line.
    pub fn from_lines(lines: &str) -> Result<Self, ConfigurationError> {
        let mut rules = Vec::new();
        for (index, line) in lines.lines().enumerate() {
            let content = line.trim();
            if content.is_empty() || content.starts_with('#') {
                continue;
            }

            let rule = AbacRule::parse(line)
                .map_err(|error| ConfigurationError::Shape(format!("line {}: {line}: {error}", index + 1)))?;
            rules.push(rule);
        }
        Ok(Self(rules))
    }
}

/// An invalid line of a policy file.
#[derive(Debug, thiserror::Error)]
enum AbacRuleError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("no kind {kind:?} is registered for version {version:?}")]
    UnknownKind { kind: String, version: String },
}

impl AbacRule {
    fn parse(line: &str) -> Result<Self, AbacRuleError> {
        let policy: Value = serde_json::from_str(line)?;
        let version = text(&policy, "/apiVersion");
        let kind = text(&policy, "/kind");
        let mut rule = match (version, kind) {
            (VERSION, "Policy") => Self::deserialize(&policy["spec"])?,
            ("", _) => Self::deserialize(&policy)?.convert_unversioned(),
            _ => {
                return Err(AbacRuleError::UnknownKind {
                    kind: kind.to_owned(),
                    version: version.to_owned(),
                });
            }
        };

        // A wildcard subject stands for all authenticated users, so it grants nothing to anonymous ones.
        if rule.user == "*" || rule.group == "*" {
            rule.user = String::new();
            rule.group = AUTHENTICATED.to_owned();
        }
        Ok(rule)
    }

    /// Converts an unversioned rule, in which an omitted field matches everything.
    fn convert_unversioned(mut self) -> Self {
        if self.user.is_empty() && self.group.is_empty() {
            self.group = "*".to_owned();
        }
        if self.namespace.is_empty() && self.resource.is_empty() {
            self.non_resource_path = "*".to_owned();
        }
        if self.namespace.is_empty() {
            self.namespace = "*".to_owned();
        }
        if self.resource.is_empty() {
            self.resource = "*".to_owned();
        }
        self.api_group = "*".to_owned();
        self
    }

    /// Whether the user has the rule's name and is in its group. A rule with neither matches nobody.
    fn matches_subject(&self, user: &User) -> bool {
        if self.user.is_empty() && self.group.is_empty() {
            return false;
        }
        (self.user.is_empty() || self.user == user.name) && (self.group.is_empty() || user.is_in(&self.group))
    }

    fn allows(&self, info: &RequestInfo) -> bool {
        if self.readonly && !matches!(info.verb.as_str(), "get" | "list" | "watch") {
            return false;
        }
        if info.is_resource {
            return field_matches(&self.namespace, &info.namespace)
                && field_matches(&self.resource, &info.resource)
                && field_matches(&self.api_group, &info.group);
        }
        let path = &self.non_resource_path;
        field_matches(path, &info.path)
            || path.ends_with('*') && info.path.starts_with(path.trim_end_matches('*'))
    }

    fn verbs(&self) -> &'static [&'static str] {
        if self.readonly { &["get", "list", "watch"] } else { &["*"] }
    }
}

fn field_matches(pattern: &str, value: &str) -> bool {
    pattern == "*" || pattern == value
}

#[async_trait]
impl Authorizer for AbacAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        let Request { user, info, .. } = request;
        if self.0.iter().any(|rule| rule.matches_subject(user) && rule.allows(info)) {
            Decision::Allow(Arc::default())
        } else {
            Decision::NoOpinion("No policy matched.".into())
        }
    }

    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        let mut rules = Vec::new();
        for rule in &self.0 {
            if !rule.matches_subject(user) || !field_matches(&rule.namespace, namespace) {
                continue;
            }

            let verbs = rule.verbs().iter().copied();
            if !rule.resource.is_empty() {
                rules.push(PolicyRule::new(verbs.clone(), [&rule.api_group], [&rule.resource]));
            }
            if !rule.non_resource_path.is_empty() {
                rules.push(PolicyRule::of_urls(verbs, [&rule.non_resource_path]));
            }
        }
        RuleList::new(rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = r##"
# Who may do what.
{"apiVersion":"abac.authorization.kubernetes.io/v1beta1","kind":"Policy","spec":{"user":"ann","namespace":"*","resource":"*","apiGroup":"*"}}
{"apiVersion":"abac.authorization.kubernetes.io/v1beta1","kind":"Policy","spec":{"group":"dev","namespace":"shop","resource":"pods","readonly":true}}
{"apiVersion":"abac.authorization.kubernetes.io/v1beta1","kind":"Policy","spec":{"user":"*","nonResourcePath":"/healthz*"}}
{"user":"old","namespace":"a"}
"##;

    #[tokio::test]
    async fn security_abac_allows_only_matching_requests() {
        let policy = AbacAuthorizer::from_lines(POLICY).unwrap();
        let ann = User::new("ann", ["x"]);
        let dev = User::new("bob", ["dev"]);
        let old = User::new("old", ["x"]);
        let pods = ["", "pods", ""];
        for (user, verb, resource, namespace, allowed) in [
            (&ann, "delete", ["apps", "deployments", ""], "b", true),
            (&dev, "get", pods, "shop", true),
            (&dev, "delete", pods, "shop", false),
            (&dev, "get", pods, "other", false),
            (&dev, "get", ["metrics.k8s.io", "pods", ""], "shop", false),
            (&old, "delete", ["apps", "deployments", ""], "a", true),
            (&old, "get", pods, "b", false),
            (&User::anonymous(), "get", pods, "shop", false),
        ] {
            let request = Request::of_resource(user, verb, resource, namespace, "");
            let decision = policy.authorize(&request).await;
            assert_eq!(decision.is_allowed(), allowed, "{} {verb} {resource:?} {namespace}", user.name);
        }
        for (user, path, allowed) in [
            (&ann, "/version", false),
            (&dev, "/healthz/ping", true),
            (&dev, "/metrics", false),
            (&User::anonymous(), "/healthz", false),
        ] {
            let decision = policy.authorize(&Request::of_path(user, "get", path)).await;
            assert_eq!(decision.is_allowed(), allowed, "{} {path}", user.name);
        }
        assert_eq!(
            policy.rules(&dev, "shop").await.rules,
            [PolicyRule::new(["get", "list", "watch"], [""], ["pods"])]
        );
    }

    #[test]
    fn abac_parse_error_names_invalid_line() {
        for (line, reason) in [
            ("\nuser: ann", "line 2: user: ann"),
            (r#"{"apiVersion":"v1","kind":"Pod"}"#, "no kind \"Pod\" is registered for version \"v1\""),
        ] {
            let error = AbacAuthorizer::from_lines(line).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
