//! Which requests a flow schema is about.

use kube_api_storage::request::RequestInfo;
use kube_api_storage::user::User;
use serde::{Deserialize, Deserializer};

/// A list that may be absent or `null`.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Somebody who wants something.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rule {
    #[serde(default, deserialize_with = "list")]
    subjects: Vec<Subject>,
    #[serde(default, deserialize_with = "list")]
    resource_rules: Vec<Resources>,
    #[serde(default, deserialize_with = "list")]
    non_resource_rules: Vec<Addresses>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Subject {
    kind: String,
    user: Option<Named>,
    group: Option<Named>,
    service_account: Option<Named>,
}

#[derive(Debug, Deserialize)]
struct Named {
    name: String,
    #[serde(default)]
    namespace: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resources {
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
struct Addresses {
    #[serde(default, deserialize_with = "list")]
    verbs: Vec<String>,
    #[serde(default, deserialize_with = "list", rename = "nonResourceURLs")]
    urls: Vec<String>,
}

fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == "*" || item == wanted)
}

impl Rule {
    pub(super) fn matches(&self, user: &User, info: &RequestInfo) -> bool {
        self.subjects.iter().any(|subject| subject.is(user))
            && match info.is_resource {
                true => self.resource_rules.iter().any(|rule| rule.matches(info)),
                false => self.non_resource_rules.iter().any(|rule| rule.matches(info)),
            }
    }
}

impl Subject {
    fn is(&self, user: &User) -> bool {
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

impl Resources {
    fn matches(&self, info: &RequestInfo) -> bool {
        let is_resource = |rule: &String| match rule.split_once('/') {
            _ if rule == "*" => true,
            None => info.subresource.is_empty() && *rule == info.resource,
            Some((of, part)) => part == info.subresource && of == info.resource,
        };
        let in_scope = if info.namespace.is_empty() {
            self.cluster_scope
        } else {
            has(&self.namespaces, &info.namespace)
        };
        in_scope
            && has(&self.verbs, info.verb.as_str())
            && has(&self.api_groups, &info.group)
            && self.resources.iter().any(is_resource)
    }
}

impl Addresses {
    fn matches(&self, info: &RequestInfo) -> bool {
        // What begins with a rule's address lies below it, with or without a star.
        let covers = |url: &String| {
            let root = url.trim_end_matches('*').trim_end_matches('/');
            url == "*"
                || *url == info.path
                || info.path.strip_prefix(root).is_some_and(|rest| rest.starts_with('/'))
        };
        has(&self.verbs, info.verb.as_str()) && self.urls.iter().any(covers)
    }
}
