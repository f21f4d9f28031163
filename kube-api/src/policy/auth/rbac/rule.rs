//! One rule of a role.

use kube_api_storage::request::RequestInfo;
use serde::{Deserialize, Deserializer, Serialize};

/// What a rule allows: verbs on resources, or on paths that are no resources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct PolicyRule {
    /// The verbs; `*` is any.
    #[serde(deserialize_with = "list")]
    pub verbs: Vec<String>,
    /// The API groups, an empty one for the core group; `*` is any.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// The resources as `pods`, `pods/log`, `*/scale`; `*` is any with all its parts.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// The names of the objects; none is any.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// Paths that are no resources; a `*` at the end is anything that follows.
    #[serde(rename = "nonResourceURLs", deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

/// A list that may be `null`.
pub(super) fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Vec<T>, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

fn owned(texts: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    texts.into_iter().map(Into::into).collect()
}

impl PolicyRule {
    /// These verbs on these resources of these groups, whatever the objects' names.
    pub fn new(
        verbs: impl IntoIterator<Item = impl Into<String>>,
        groups: impl IntoIterator<Item = impl Into<String>>,
        resources: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let (verbs, api_groups, resources) = (owned(verbs), owned(groups), owned(resources));
        Self { verbs, api_groups, resources, ..Self::default() }
    }

    /// These verbs on these paths.
    pub fn of_urls(
        verbs: impl IntoIterator<Item = impl Into<String>>,
        urls: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self { verbs: owned(verbs), non_resource_urls: owned(urls), ..Self::default() }
    }

    /// Whether the rule allows a request.
    pub fn allows(&self, info: &RequestInfo) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|item| item == "*" || item == wanted);
        if !has(&self.verbs, info.verb.as_str()) {
            return false;
        }
        if !info.is_resource {
            return self.non_resource_urls.iter().any(|url| url_covers(url, &info.path));
        }
        has(&self.api_groups, &info.group)
            && self.resources.iter().any(|rule| is_resource(rule, &info.resource, &info.subresource))
            && (self.resource_names.is_empty() || self.resource_names.contains(&info.name))
    }
}

/// Whether a rule's resource is this one, or this part of it.
fn is_resource(rule: &str, resource: &str, part: &str) -> bool {
    match rule.split_once('/') {
        _ if rule == "*" => true,
        None => part.is_empty() && rule == resource,
        Some((of, named)) => !part.is_empty() && named == part && (of == "*" || of == resource),
    }
}

/// Whether a rule's path is this one or begins it.
pub(super) fn url_covers(rule: &str, path: &str) -> bool {
    rule == path || (rule.ends_with('*') && path.starts_with(rule.trim_end_matches('*')))
}
