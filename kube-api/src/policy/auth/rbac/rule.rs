//! An RBAC `PolicyRule` and how it matches requests.

use kube_api_http::request::RequestInfo;
use serde::{Deserialize, Deserializer, Serialize};

/// An RBAC rule: allows verbs on resources or on non-resource URLs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct PolicyRule {
    /// The allowed verbs. `*` matches any verb.
    #[serde(deserialize_with = "list")]
    pub verbs: Vec<String>,
    /// The API groups. The empty string is the core group, and `*` matches any group.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// The resources, such as `pods`, `pods/log` or `*/scale`. `*` matches any resource and subresource.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// The object names. An empty list matches any name.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// The non-resource URLs. A trailing `*` matches any suffix.
    #[serde(rename = "nonResourceURLs", deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

/// Deserializes a list, treating `null` as empty.
pub(super) fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Vec<T>, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

fn to_strings(texts: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    texts.into_iter().map(Into::into).collect()
}

impl PolicyRule {
    /// Creates a rule that allows verbs on resources in the given API groups, for any object name.
    pub fn new(
        verbs: impl IntoIterator<Item = impl Into<String>>,
        groups: impl IntoIterator<Item = impl Into<String>>,
        resources: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let verbs = to_strings(verbs);
        let api_groups = to_strings(groups);
        let resources = to_strings(resources);
        Self { verbs, api_groups, resources, ..Self::default() }
    }

    /// Creates a rule that allows verbs on non-resource URLs.
    pub fn of_urls(
        verbs: impl IntoIterator<Item = impl Into<String>>,
        urls: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self { verbs: to_strings(verbs), non_resource_urls: to_strings(urls), ..Self::default() }
    }

    /// Whether the rule allows a request.
    pub fn allows(&self, info: &RequestInfo) -> bool {
        if !contains_or_wildcard(&self.verbs, info.verb.as_str()) {
            return false;
        }
        if !info.is_resource {
            return self.non_resource_urls.iter().any(|url| url_covers(url, &info.path));
        }
        contains_or_wildcard(&self.api_groups, &info.group)
            && self.resources.iter().any(|rule| resource_matches(rule, &info.resource, &info.subresource))
            && (self.resource_names.is_empty() || self.resource_names.contains(&info.name))
    }
}

/// Whether a rule's list contains `requested` or `*`.
pub(super) fn contains_or_wildcard(list: &[String], requested: &str) -> bool {
    list.iter().any(|item| item == "*" || item == requested)
}

/// Whether a rule's resource entry matches a resource and subresource.
fn resource_matches(rule: &str, resource: &str, subresource: &str) -> bool {
    if rule == "*" {
        return true;
    }
    match rule.split_once('/') {
        None => subresource.is_empty() && rule == resource,
        Some((rule_resource, rule_subresource)) => {
            !subresource.is_empty()
                && rule_subresource == subresource
                && (rule_resource == "*" || rule_resource == resource)
        }
    }
}

/// Whether a rule's non-resource URL matches a path, exactly or by a trailing `*`.
pub(super) fn url_covers(rule: &str, path: &str) -> bool {
    rule == path || (rule.ends_with('*') && path.starts_with(rule.trim_end_matches('*')))
}
