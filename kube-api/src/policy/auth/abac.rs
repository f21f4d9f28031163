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
        let lines = (1..).zip(lines.lines());
        let rule_lines =
            lines.filter(|(_, line)| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
        let read = |(at, line): (usize, &str)| {
            AbacRule::parse(line)
                .map_err(|error| ConfigurationError::Shape(format!("line {at}: {line}: {error}")))
        };
        rule_lines.map(read).collect::<Result<_, _>>().map(Self)
    }
}

impl AbacRule {
    fn parse(line: &str) -> Result<Self, String> {
        let policy: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
        let version = text(&policy, "/apiVersion");
        let kind = text(&policy, "/kind");
        let parse = |spec: &Value| Self::deserialize(spec).map_err(|error| error.to_string());
        let mut rule = match (version, kind) {
            (VERSION, "Policy") => parse(policy.get("spec").unwrap_or(&Value::Null))?,
            ("", _) => parse(&policy)?.convert_unversioned(),
            _ => return Err(format!("no kind {kind:?} is registered for version {version:?}")),
        };
        if rule.user == "*" || rule.group == "*" {
            rule.user = String::new();
            rule.group = AUTHENTICATED.to_owned();
        }
        Ok(rule)
    }

    /// Converts an unversioned rule, in which an omitted field matches everything.
    fn convert_unversioned(mut self) -> Self {
        let any = || "*".to_owned();
        if self.user.is_empty() && self.group.is_empty() {
            self.group = any();
        }
        if self.namespace.is_empty() && self.resource.is_empty() {
            self.non_resource_path = any();
        }
        for field in [&mut self.namespace, &mut self.resource] {
            if field.is_empty() {
                *field = any();
            }
        }
        self.api_group = any();
        self
    }

    fn matches_subject(&self, user: &User) -> bool {
        let by_name = !self.user.is_empty();
        let by_group = !self.group.is_empty();
        (by_name || by_group)
            && (!by_name || self.user == user.name)
            && (!by_group || user.is_in(&self.group))
    }

    fn allows(&self, info: &RequestInfo) -> bool {
        let field_matches = |rule: &str, given: &str| rule == "*" || rule == given;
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

#[async_trait]
impl Authorizer for AbacAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        let Request { user, info, .. } = request;
        match self.0.iter().any(|rule| rule.matches_subject(user) && rule.allows(info)) {
            true => Decision::Allow(Arc::default()),
            false => Decision::NoOpinion("No policy matched.".into()),
        }
    }

    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        let in_namespace = |rule: &&AbacRule| rule.namespace == "*" || rule.namespace == namespace;
        let mut rules = Vec::new();
        for rule in self.0.iter().filter(|rule| rule.matches_subject(user)).filter(in_namespace) {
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
