//! Matches requests against the rules of a FlowSchema.

use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;
use serde::{Deserialize, Deserializer};

/// Deserializes a list, treating `null` as empty.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// A FlowSchema rule: subjects with resource and non-resource rules.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PolicyRulesWithSubjects {
    #[serde(default, deserialize_with = "list")]
    subjects: Vec<FlowSchemaSubject>,
    #[serde(default, deserialize_with = "list")]
    resource_rules: Vec<ResourcePolicyRule>,
    #[serde(default, deserialize_with = "list")]
    non_resource_rules: Vec<NonResourcePolicyRule>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FlowSchemaSubject {
    kind: String,
    user: Option<FlowSchemaSubjectName>,
    group: Option<FlowSchemaSubjectName>,
    service_account: Option<FlowSchemaSubjectName>,
}

#[derive(Debug, Deserialize)]
struct FlowSchemaSubjectName {
    name: String,
    #[serde(default)]
    namespace: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ResourcePolicyRule {
    #[serde(default, deserialize_with = "list")]
    verbs: Vec<String>,
    #[serde(default, deserialize_with = "list")]
    api_groups: Vec<String>,
    #[serde(default, deserialize_with = "list")]
    resources: Vec<String>,
    #[serde(default)]
    cluster_scope: bool,
    #[serde(default, deserialize_with = "list")]
    namespaces: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct NonResourcePolicyRule {
    #[serde(default, deserialize_with = "list")]
    verbs: Vec<String>,
    #[serde(default, deserialize_with = "list", rename = "nonResourceURLs")]
    urls: Vec<String>,
}

fn contains_or_wildcard(list: &[String], value: &str) -> bool {
    list.iter().any(|item| item == "*" || item == value)
}

impl PolicyRulesWithSubjects {
    pub(super) fn matches(&self, user: &User, info: &RequestInfo) -> bool {
        self.subjects.iter().any(|subject| subject.matches(user))
            && match info.is_resource {
                true => self.resource_rules.iter().any(|rule| rule.matches(info)),
                false => self.non_resource_rules.iter().any(|rule| rule.matches(info)),
            }
    }
}

impl FlowSchemaSubject {
    fn matches(&self, user: &User) -> bool {
        match (self.kind.as_str(), &self.user, &self.group, &self.service_account) {
            ("User", Some(named), ..) => named.name == "*" || named.name == user.name,
            ("Group", _, Some(named), _) => named.name == "*" || user.is_in(&named.name),
            ("ServiceAccount", .., Some(named)) => {
                let account =
                    user.name.strip_prefix("system:serviceaccount:").and_then(|name| name.split_once(':'));
                account.is_some_and(|(namespace, name)| {
                    namespace == named.namespace && (named.name == "*" || named.name == name)
                })
            }
            _ => false,
        }
    }
}

impl ResourcePolicyRule {
    fn matches(&self, info: &RequestInfo) -> bool {
        let is_resource = |rule: &String| match rule.split_once('/') {
            _ if rule == "*" => true,
            None => info.subresource.is_empty() && *rule == info.resource,
            Some((resource, subresource)) => subresource == info.subresource && resource == info.resource,
        };
        let in_scope = if info.namespace.is_empty() {
            self.cluster_scope
        } else {
            contains_or_wildcard(&self.namespaces, &info.namespace)
        };
        in_scope
            && contains_or_wildcard(&self.verbs, info.verb.as_str())
            && contains_or_wildcard(&self.api_groups, &info.group)
            && self.resources.iter().any(is_resource)
    }
}

impl NonResourcePolicyRule {
    fn matches(&self, info: &RequestInfo) -> bool {
        // A rule's URL also matches the paths below it, with or without a trailing `*`.
        let covers = |url: &String| {
            let root = url.trim_end_matches('*').trim_end_matches('/');
            url == "*"
                || *url == info.path
                || info.path.strip_prefix(root).is_some_and(|rest| rest.starts_with('/'))
        };
        contains_or_wildcard(&self.verbs, info.verb.as_str()) && self.urls.iter().any(covers)
    }
}
