//! One rule of a policy.

use kube_api_schema::field::FieldError;
use kube_api_schema::names;
use kube_api_schema::object::text;
use kube_api_storage::request::RequestInfo;
use kube_api_storage::user::User;
use serde_json::Value;

use super::policy::{Scope, bit};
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
const FIELDS: [&str; 9] = [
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

/// Requests, and what is told about them. An empty list matches everything.
#[derive(Debug, Clone)]
pub(super) struct Rule {
    pub(super) scope: Scope,
    users: Vec<String>,
    groups: Vec<String>,
    verbs: Vec<String>,
    namespaces: Vec<String>,
    resources: Vec<Resources>,
    urls: Vec<String>,
}

#[derive(Debug, Clone)]
struct Resources {
    group: String,
    resources: Vec<String>,
    names: Vec<String>,
}

fn list(of: &Value, key: &str) -> Vec<String> {
    let items = of.get(key).and_then(Value::as_array).into_iter().flatten();
    items.map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned)).collect()
}

/// The bits of the stages that a list names.
pub(super) fn stages(errors: &mut Vec<FieldError>, of: &Value, path: &str) -> u8 {
    let mut bits = 0;
    for (at, name) in list(of, "omitStages").into_iter().enumerate() {
        match STAGES.iter().find(|(known, _)| *known == name) {
            Some((_, stage)) => bits |= bit(*stage),
            None => {
                let detail = format!("allowed stages are {}", STAGES.map(|(known, _)| known).join(","));
                errors.push(FieldError::invalid(format!("{path}[{at}]"), name, detail));
            }
        }
    }
    bits
}

fn level(errors: &mut Vec<FieldError>, rule: &Value, path: &str) -> Level {
    let (name, path) = (text(rule, "/level"), format!("{path}.level"));
    if let Some((_, level)) = LEVELS.iter().find(|(known, _)| *known == name) {
        return *level;
    }
    errors.push(match name {
        "" => FieldError::required(path, ""),
        _ => FieldError::not_supported(path, name, &LEVELS.map(|(known, _)| known)),
    });
    Level::None
}

/// Reads a rule; `defaults` are the policy's omitted stages and whether it omits managed fields.
pub(super) fn read(errors: &mut Vec<FieldError>, rule: &Value, path: &str, defaults: (u8, bool)) -> Rule {
    let unknown = |key: &&String| !FIELDS.contains(&key.as_str());
    if let Some(field) = rule.as_object().and_then(|rule| rule.keys().find(unknown)) {
        tracing::warn!(path, field, "unknown field in audit policy");
    }
    let omitted = defaults.0 | stages(errors, rule, &format!("{path}.omitStages"));
    let omits = rule.get("omitManagedFields").and_then(Value::as_bool).unwrap_or(defaults.1);
    let scope = Scope { level: level(errors, rule, path), omitted, omits_managed_fields: omits };
    let resources = rule.get("resources").and_then(Value::as_array).into_iter().flatten();
    let resources = resources.map(|of| Resources {
        group: text(of, "/group").to_owned(),
        resources: list(of, "resources"),
        names: list(of, "resourceNames"),
    });
    let rule = Rule {
        scope,
        users: list(rule, "users"),
        groups: list(rule, "userGroups"),
        verbs: list(rule, "verbs"),
        namespaces: list(rule, "namespaces"),
        resources: resources.collect(),
        urls: list(rule, "nonResourceURLs"),
    };
    rule.check(errors, path);
    rule
}

impl Rule {
    pub(super) fn everything(level: Level, omitted: u8) -> Self {
        let scope = Scope { level, omitted, omits_managed_fields: false };
        let (users, groups, verbs, namespaces) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Self { scope, users, groups, verbs, namespaces, resources: Vec::new(), urls: Vec::new() }
    }

    fn check(&self, errors: &mut Vec<FieldError>, path: &str) {
        let at = format!("{path}.nonResourceURLs");
        for (place, url) in self.urls.iter().enumerate().filter(|(_, url)| *url != "*") {
            let mut refuse =
                |detail| errors.push(FieldError::invalid(format!("{at}[{place}]"), url.as_str(), detail));
            if !url.starts_with('/') {
                refuse("non-resource URL rules must begin with a '/' character");
            }
            if url.find('*').is_some_and(|star| star + 1 < url.len()) {
                refuse("non-resource URL wildcards '*' must be the final character of the rule");
            }
        }
        for of in &self.resources {
            let complaints = names::dns1123_subdomain(&of.group);
            if !matches!(of.group.as_str(), "" | "*") && !complaints.is_empty() {
                let path = format!("{path}.resources.group");
                errors.push(FieldError::invalid(path, of.group.as_str(), complaints.join(",")));
            }
            if !of.names.is_empty() && of.resources.is_empty() {
                let path = format!("{path}.resources.resourceNames");
                let detail = "using resourceNames requires at least one resource";
                errors.push(FieldError::invalid(path, of.names.clone(), detail));
            }
        }
        let is_about_resources = !self.resources.is_empty() || !self.namespaces.is_empty();
        if is_about_resources && !self.urls.is_empty() {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            errors.push(FieldError::invalid(at, self.urls.clone(), detail));
        }
    }

    pub(super) fn matches(&self, user: &User, info: &RequestInfo) -> bool {
        let has = |list: &[String], wanted: &str| list.is_empty() || list.iter().any(|item| item == wanted);
        if !has(&self.users, &user.name)
            || !(self.groups.is_empty() || user.groups.iter().any(|group| self.groups.contains(group)))
            || !has(&self.verbs, info.verb.as_str())
        {
            return false;
        }
        if !self.namespaces.is_empty() || !self.resources.is_empty() {
            return info.is_resource
                && has(&self.namespaces, &info.namespace)
                && (self.resources.is_empty() || self.resources.iter().any(|of| of.matches(info)));
        }
        self.urls.is_empty() || !info.is_resource && self.urls.iter().any(|url| covers(url, &info.path))
    }
}

fn covers(rule: &str, path: &str) -> bool {
    rule == path || rule.strip_suffix('*').is_some_and(|start| path.starts_with(start))
}

impl Resources {
    fn matches(&self, info: &RequestInfo) -> bool {
        let named = self.names.is_empty() || self.names.contains(&info.name);
        (self.group == info.group || self.group == "*")
            && (self.resources.is_empty()
                || named && self.resources.iter().any(|rule| is_resource(rule, info)))
    }
}

/// Whether a rule's resource is this one: `pods`, `pods/log`, `pods/*`, `*/scale` or `*`.
fn is_resource(rule: &str, info: &RequestInfo) -> bool {
    match rule.split_once('/') {
        None => rule == "*" || info.subresource.is_empty() && rule == info.resource,
        // As upstream: the resource itself, too.
        Some((of, "*")) => of == info.resource,
        Some((of, part)) => part == info.subresource && (of == "*" || of == info.resource),
    }
}
