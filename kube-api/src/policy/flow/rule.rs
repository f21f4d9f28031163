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
        if !self.subjects.iter().any(|subject| subject.matches(user)) {
            return false;
        }

        if info.is_resource {
            self.resource_rules.iter().any(|rule| rule.matches(info))
        } else {
            self.non_resource_rules.iter().any(|rule| rule.matches(info))
        }
    }
}

impl FlowSchemaSubject {
    fn matches(&self, user: &User) -> bool {
        match self.kind.as_str() {
            "User" if let Some(subject) = &self.user => subject.name == "*" || subject.name == user.name,
            "Group" if let Some(subject) = &self.group => subject.name == "*" || user.is_in(&subject.name),
            "ServiceAccount" if let Some(subject) = &self.service_account => {
                service_account_matches(subject, user)
            }
            _ => false,
        }
    }
}

impl ResourcePolicyRule {
    fn matches(&self, info: &RequestInfo) -> bool {
        let in_scope = if info.namespace.is_empty() {
            self.cluster_scope
        } else {
            contains_or_wildcard(&self.namespaces, &info.namespace)
        };
        in_scope
            && contains_or_wildcard(&self.verbs, info.verb.as_str())
            && contains_or_wildcard(&self.api_groups, &info.group)
            && self.resources.iter().any(|pattern| resource_matches(pattern, info))
    }
}

impl NonResourcePolicyRule {
    fn matches(&self, info: &RequestInfo) -> bool {
        contains_or_wildcard(&self.verbs, info.verb.as_str())
            && self.urls.iter().any(|pattern| url_matches(pattern, &info.path))
    }
}

fn service_account_matches(subject: &FlowSchemaSubjectName, user: &User) -> bool {
    let Some(account) = user.name.strip_prefix("system:serviceaccount:") else { return false };
    let Some((namespace, name)) = account.split_once(':') else { return false };
    subject.namespace == namespace && (subject.name == "*" || subject.name == name)
}

/// Matches `*`, `resource` or `resource/subresource`.
fn resource_matches(pattern: &str, info: &RequestInfo) -> bool {
    if pattern == "*" {
        return true;
    }
    let (resource, subresource) = pattern.split_once('/').unwrap_or((pattern, ""));
    subresource == info.subresource && resource == info.resource
}

fn url_matches(pattern: &str, path: &str) -> bool {
    if pattern == "*" || pattern == path {
        return true;
    }

    // A rule's URL also matches the paths below it, with or without a trailing `*`.
    let root = pattern.trim_end_matches('*').trim_end_matches('/');
    path.strip_prefix(root).is_some_and(|rest| rest.starts_with('/'))
}
