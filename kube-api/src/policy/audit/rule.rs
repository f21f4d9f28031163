//! Parses, validates and matches one rule of an audit policy.

use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_values::names;
use serde_json::Value;

use super::policy::{RequestAuditConfig, stage_bit};
use super::{Level, Stage};

const LEVELS: [(&str, Level); 4] = [
    ("None", Level::None),
    ("Metadata", Level::Metadata),
    ("Request", Level::Request),
    ("RequestResponse", Level::RequestResponse),
];
const STAGES: [(&str, Stage); 4] = [
    ("RequestReceived", Stage::RequestReceived),
    ("ResponseStarted", Stage::ResponseStarted),
    ("ResponseComplete", Stage::ResponseComplete),
    ("Panic", Stage::Panic),
];
const KNOWN_FIELDS: [&str; 9] = [
    "level",
    "users",
    "userGroups",
    "verbs",
    "resources",
    "namespaces",
    "nonResourceURLs",
    "omitStages",
    "omitManagedFields",
];

/// An audit policy rule: the requests that it matches, and their audit level. An empty list matches everything.
#[derive(Debug, Clone)]
pub(super) struct AuditRule {
    pub(super) config: RequestAuditConfig,
    users: Vec<String>,
    groups: Vec<String>,
    verbs: Vec<String>,
    namespaces: Vec<String>,
    resources: Vec<GroupResources>,
    urls: Vec<String>,
}

#[derive(Debug, Clone)]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    names: Vec<String>,
}

fn list(parent: &Value, key: &str) -> Vec<String> {
    let items = parent.get(key).and_then(Value::as_array).into_iter().flatten();
    items.map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned)).collect()
}

/// Parses `omitStages` into a bit mask.
pub(super) fn parse_omit_stages(errors: &mut Vec<FieldError>, parent: &Value, path: &str) -> u8 {
    let mut bits = 0;
    for (at, name) in list(parent, "omitStages").into_iter().enumerate() {
        match STAGES.iter().find(|(known, _)| *known == name) {
            Some((_, stage)) => bits |= stage_bit(*stage),
            None => {
                let detail = format!("allowed stages are {}", STAGES.map(|(known, _)| known).join(","));
                errors.push(FieldError::invalid(format!("{path}[{at}]"), name, detail));
            }
        }
    }
    bits
}

fn parse_level(errors: &mut Vec<FieldError>, rule: &Value, path: &str) -> Level {
    let name = text(rule, "/level");
    let path = format!("{path}.level");
    if let Some((_, level)) = LEVELS.iter().find(|(known, _)| *known == name) {
        return *level;
    }
    errors.push(match name {
        "" => FieldError::required(path, ""),
        _ => FieldError::not_supported(path, name, &LEVELS.map(|(known, _)| known)),
    });
    Level::None
}

/// Parses a rule. `defaults` holds the policy-wide `omitStages` and `omitManagedFields`.
pub(super) fn parse(
    errors: &mut Vec<FieldError>,
    rule: &Value,
    path: &str,
    defaults: (u8, bool),
) -> AuditRule {
    let unknown = |key: &&String| !KNOWN_FIELDS.contains(&key.as_str());
    if let Some(field) = rule.as_object().and_then(|rule| rule.keys().find(unknown)) {
        tracing::warn!(path, field, "unknown field in audit policy");
    }
    let omitted = defaults.0 | parse_omit_stages(errors, rule, &format!("{path}.omitStages"));
    let omits = rule.get("omitManagedFields").and_then(Value::as_bool).unwrap_or(defaults.1);
    let config = RequestAuditConfig {
        level: parse_level(errors, rule, path),
        omitted_stages: omitted,
        omits_managed_fields: omits,
    };
    let resources = rule.get("resources").and_then(Value::as_array).into_iter().flatten();
    let resources = resources.map(|entry| GroupResources {
        group: text(entry, "/group").to_owned(),
        resources: list(entry, "resources"),
        names: list(entry, "resourceNames"),
    });
    let rule = AuditRule {
        config,
        users: list(rule, "users"),
        groups: list(rule, "userGroups"),
        verbs: list(rule, "verbs"),
        namespaces: list(rule, "namespaces"),
        resources: resources.collect(),
        urls: list(rule, "nonResourceURLs"),
    };
    rule.validate(errors, path);
    rule
}

impl AuditRule {
    pub(super) fn everything(level: Level, omitted: u8) -> Self {
        let config = RequestAuditConfig { level, omitted_stages: omitted, omits_managed_fields: false };
        let users = Vec::new();
        let groups = Vec::new();
        let verbs = Vec::new();
        let namespaces = Vec::new();
        Self { config, users, groups, verbs, namespaces, resources: Vec::new(), urls: Vec::new() }
    }

    fn validate(&self, errors: &mut Vec<FieldError>, path: &str) {
        let at = format!("{path}.nonResourceURLs");
        for (index, url) in self.urls.iter().enumerate().filter(|(_, url)| *url != "*") {
            let mut add_error =
                |detail| errors.push(FieldError::invalid(format!("{at}[{index}]"), url.as_str(), detail));
            if !url.starts_with('/') {
                add_error("non-resource URL rules must begin with a '/' character");
            }
            if url.find('*').is_some_and(|star| star + 1 < url.len()) {
                add_error("non-resource URL wildcards '*' must be the final character of the rule");
            }
        }
        for entry in &self.resources {
            let group_errors = names::dns1123_subdomain(&entry.group);
            if !matches!(entry.group.as_str(), "" | "*") && !group_errors.is_empty() {
                let path = format!("{path}.resources.group");
                errors.push(FieldError::invalid(path, entry.group.as_str(), group_errors.join(",")));
            }
            if !entry.names.is_empty() && entry.resources.is_empty() {
                let path = format!("{path}.resources.resourceNames");
                let detail = "using resourceNames requires at least one resource";
                errors.push(FieldError::invalid(path, entry.names.clone(), detail));
            }
        }
        let is_about_resources = !self.resources.is_empty() || !self.namespaces.is_empty();
        if is_about_resources && !self.urls.is_empty() {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            errors.push(FieldError::invalid(at, self.urls.clone(), detail));
        }
    }

    pub(super) fn matches(&self, user: &User, info: &RequestInfo) -> bool {
        let has = |list: &[String], value: &str| list.is_empty() || list.iter().any(|item| item == value);
        if !has(&self.users, &user.name)
            || !(self.groups.is_empty() || user.groups.iter().any(|group| self.groups.contains(group)))
            || !has(&self.verbs, info.verb.as_str())
        {
            return false;
        }
        if !self.namespaces.is_empty() || !self.resources.is_empty() {
            return info.is_resource
                && has(&self.namespaces, &info.namespace)
                && (self.resources.is_empty() || self.resources.iter().any(|entry| entry.matches(info)));
        }
        self.urls.is_empty() || !info.is_resource && self.urls.iter().any(|url| path_matches(url, &info.path))
    }
}

fn path_matches(rule: &str, path: &str) -> bool {
    rule == path || rule.strip_suffix('*').is_some_and(|start| path.starts_with(start))
}

impl GroupResources {
    fn matches(&self, info: &RequestInfo) -> bool {
        let named = self.names.is_empty() || self.names.contains(&info.name);
        (self.group == info.group || self.group == "*")
            && (self.resources.is_empty()
                || named && self.resources.iter().any(|rule| resource_matches(rule, info)))
    }
}

/// Whether a rule's resource pattern matches the request. Patterns look like `pods`, `pods/log`, `pods/*`,
/// `*/scale` or `*`.
fn resource_matches(rule: &str, info: &RequestInfo) -> bool {
    match rule.split_once('/') {
        None => rule == "*" || info.subresource.is_empty() && rule == info.resource,
        // As upstream, `pods/*` also matches `pods` itself.
        Some((resource, "*")) => resource == info.resource,
        Some((resource, subresource)) => {
            subresource == info.subresource && (resource == "*" || resource == info.resource)
        }
    }
}
