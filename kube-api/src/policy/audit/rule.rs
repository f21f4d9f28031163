//! Parses, validates and matches one rule of an audit policy.

use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use kube_api_values::names;
use serde_json::Value;

use super::policy::RequestAuditConfig;
use super::stage_set::StageSet;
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

/// The policy-wide settings that apply to each rule.
#[derive(Debug, Clone, Copy)]
pub(super) struct RuleDefaults {
    /// The stages that are omitted in addition to the rule's own.
    pub(super) omitted_stages: StageSet,
    /// The `omitManagedFields` of a rule that does not set it.
    pub(super) omits_managed_fields: bool,
}

/// Returns the list at a JSON pointer. An item that is not a string, such as a YAML number, becomes its JSON text.
fn strings(parent: &Value, pointer: &str) -> Vec<String> {
    list(parent, pointer)
        .iter()
        .map(|item| match item {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        })
        .collect()
}

/// Parses the `omitStages` of a policy or a rule.
pub(super) fn parse_omit_stages(errors: &mut Vec<FieldError>, parent: &Value, path: &str) -> StageSet {
    let mut stages = StageSet::EMPTY;
    for (index, name) in strings(parent, "/omitStages").into_iter().enumerate() {
        match STAGES.iter().find(|(known, _)| *known == name) {
            Some((_, stage)) => stages.insert(*stage),
            None => {
                let detail = format!("allowed stages are {}", STAGES.map(|(known, _)| known).join(","));
                errors.push(FieldError::invalid(format!("{path}[{index}]"), name, detail));
            }
        }
    }
    stages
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

/// Parses a rule. The result is usable only if nothing was added to `errors`.
pub(super) fn parse(
    errors: &mut Vec<FieldError>,
    rule: &Value,
    path: &str,
    defaults: RuleDefaults,
) -> AuditRule {
    if let Some(fields) = rule.as_object()
        && let Some(field) = fields.keys().find(|key| !KNOWN_FIELDS.contains(&key.as_str()))
    {
        tracing::warn!(path, field, "ignoring unknown field in audit policy");
    }

    let omitted_stages = parse_omit_stages(errors, rule, &format!("{path}.omitStages"));
    let config = RequestAuditConfig {
        level: parse_level(errors, rule, path),
        omitted_stages: defaults.omitted_stages.union(omitted_stages),
        omits_managed_fields: rule["omitManagedFields"].as_bool().unwrap_or(defaults.omits_managed_fields),
    };

    let resources = list(rule, "/resources").iter().map(|entry| GroupResources {
        group: text(entry, "/group").to_owned(),
        resources: strings(entry, "/resources"),
        names: strings(entry, "/resourceNames"),
    });
    let rule = AuditRule {
        config,
        users: strings(rule, "/users"),
        groups: strings(rule, "/userGroups"),
        verbs: strings(rule, "/verbs"),
        namespaces: strings(rule, "/namespaces"),
        resources: resources.collect(),
        urls: strings(rule, "/nonResourceURLs"),
    };
    rule.validate(errors, path);
    rule
}

fn validate_url(errors: &mut Vec<FieldError>, url: &str, path: &str) {
    if url == "*" {
        return;
    }
    if !url.starts_with('/') {
        errors.push(FieldError::invalid(path, url, "non-resource URL rules must begin with a '/' character"));
    }
    if url.trim_suffix('*').contains('*') {
        let detail = "non-resource URL wildcards '*' must be the final character of the rule";
        errors.push(FieldError::invalid(path, url, detail));
    }
}

impl AuditRule {
    /// Creates a rule that matches every request.
    pub(super) fn everything(level: Level, omitted_stages: StageSet) -> Self {
        Self {
            config: RequestAuditConfig { level, omitted_stages, omits_managed_fields: false },
            users: Vec::new(),
            groups: Vec::new(),
            verbs: Vec::new(),
            namespaces: Vec::new(),
            resources: Vec::new(),
            urls: Vec::new(),
        }
    }

    fn validate(&self, errors: &mut Vec<FieldError>, path: &str) {
        let urls_path = format!("{path}.nonResourceURLs");
        for (index, url) in self.urls.iter().enumerate() {
            validate_url(errors, url, &format!("{urls_path}[{index}]"));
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

        if self.selects_resources() && !self.urls.is_empty() {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            errors.push(FieldError::invalid(urls_path, self.urls.clone(), detail));
        }
    }

    /// Whether the rule applies only to resource requests.
    fn selects_resources(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    pub(super) fn matches(&self, user: &User, info: &RequestInfo) -> bool {
        if !self.matches_user(user) || !is_empty_or_contains(&self.verbs, info.verb.as_str()) {
            return false;
        }

        if self.selects_resources() {
            return info.is_resource
                && is_empty_or_contains(&self.namespaces, &info.namespace)
                && (self.resources.is_empty() || self.resources.iter().any(|entry| entry.matches(info)));
        }
        if !self.urls.is_empty() {
            return !info.is_resource && self.urls.iter().any(|url| path_matches(url, &info.path));
        }
        true
    }

    fn matches_user(&self, user: &User) -> bool {
        is_empty_or_contains(&self.users, &user.name)
            && (self.groups.is_empty() || user.groups.iter().any(|group| self.groups.contains(group)))
    }
}

fn is_empty_or_contains(items: &[String], value: &str) -> bool {
    items.is_empty() || items.iter().any(|item| item == value)
}

fn path_matches(rule: &str, path: &str) -> bool {
    rule == path || rule.strip_suffix('*').is_some_and(|start| path.starts_with(start))
}

impl GroupResources {
    fn matches(&self, info: &RequestInfo) -> bool {
        if self.group != info.group && self.group != "*" {
            return false;
        }
        if self.resources.is_empty() {
            return true;
        }
        is_empty_or_contains(&self.names, &info.name)
            && self.resources.iter().any(|rule| resource_matches(rule, info))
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
