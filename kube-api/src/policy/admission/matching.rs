//! Which writes webhooks and policies are about.

use std::sync::Arc;

use kube_api_kinds::kinds::Kind;
use kube_api_kinds::lookup::Lookup;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::pointer::Reach;
use kube_api_schema::selector::LabelSelector;
use serde_json::Value;

pub(super) use super::matched::Matched;
use super::{Review, namespace};

/// What a write does, in the words of rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Action(pub(super) &'static str);

/// A write as webhooks and policies see it.
#[derive(Clone, Copy)]
pub(super) struct Write<'w> {
    pub(super) review: &'w Review<'w>,
    pub(super) action: Action,
    pub(super) object: Option<&'w Value>,
    pub(super) old: Option<&'w Value>,
    pub(super) lookup: &'w dyn Lookup,
}

/// The condition of a webhook, a policy or a binding.
#[derive(Debug)]
pub(super) struct Matching {
    namespaces: Result<LabelSelector, String>,
    objects: Result<LabelSelector, String>,
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// Whether other versions of the same object count.
    equivalent: bool,
}

#[derive(Debug)]
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<String>,
    scope: String,
    names: Vec<String>,
}

fn texts(value: &Value, key: &str) -> Vec<String> {
    let list = value.get(key).and_then(Value::as_array).into_iter().flatten();
    list.filter_map(|text| Some(text.as_str()?.to_owned())).collect()
}

fn rules(value: &Value, key: &str) -> Vec<Rule> {
    let list = value.get(key).and_then(Value::as_array).into_iter().flatten();
    let rule = |rule: &Value| Rule {
        operations: texts(rule, "operations"),
        groups: texts(rule, "apiGroups"),
        versions: texts(rule, "apiVersions"),
        resources: texts(rule, "resources"),
        scope: rule.get("scope").and_then(Value::as_str).unwrap_or("*").to_owned(),
        names: texts(rule, "resourceNames"),
    };
    list.map(rule).collect()
}

fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == "*" || item == wanted)
}

impl Rule {
    /// Whether it is about what happens, and to which part, whatever the kind.
    fn is_about(&self, write: &Write<'_>) -> bool {
        let part = write.review.subresource;
        let fits = |pattern: &String| {
            let sub = pattern.split_once('/').map_or("", |(_, sub)| sub);
            sub == "*" || sub == part
        };
        has(&self.operations, write.action.0) && self.resources.iter().any(fits)
    }

    fn matches(&self, write: &Write<'_>, kind: &Kind) -> bool {
        let (plural, part) = (resource(write.review, kind), write.review.subresource);
        let resource = |pattern: &String| {
            let (resource, sub) = pattern.split_once('/').unwrap_or((pattern, ""));
            (resource == "*" || resource == plural) && (sub == "*" || sub == part)
        };
        let namespaced = !write.review.namespace.is_empty() && !is_namespace(kind);
        let scope = match self.scope.as_str() {
            "Namespaced" => namespaced,
            "Cluster" => !namespaced,
            _ => true,
        };
        scope
            && has(&self.operations, write.action.0)
            && has(&self.groups, &kind.group)
            && has(&self.versions, &kind.version)
            && self.resources.iter().any(resource)
            && (self.names.is_empty() || self.names.iter().any(|name| name == write.review.name))
    }
}

/// What the resource of a write is called: a binding is sent to the pod.
pub(super) fn resource<'k>(review: &Review<'_>, kind: &'k Kind) -> &'k str {
    if review.subresource == "binding" { "pods" } else { kind.plural.as_ref() }
}

fn is_namespace(kind: &Kind) -> bool {
    kind.group.is_empty() && kind.plural == "namespaces"
}

impl Write<'_> {
    /// The namespace that the write is in; a namespace is in itself.
    pub(super) fn namespace(&self) -> &str {
        if is_namespace(self.review.kind) { self.review.name } else { self.review.namespace }
    }

    async fn namespace_labels(&self) -> Result<Value> {
        let labels = |object: &Value| object.at("/metadata/labels").cloned().unwrap_or_default();
        if is_namespace(self.review.kind)
            && self.review.subresource.is_empty()
            && let Some(object) = self.object
        {
            return Ok(labels(object));
        }
        let name = self.namespace();
        let namespace = namespace::read(name, self.lookup).await?;
        let missing = || Error::NotFound(Target::new("", "namespaces", name));
        namespace.map(|namespace| labels(&namespace)).ok_or_else(missing)
    }

    fn has_labels(&self, selector: &LabelSelector) -> bool {
        let labels =
            |object: &Value| selector.matches_object(object.at("/metadata/labels").unwrap_or(&Value::Null));
        self.object.is_some_and(labels) || self.old.is_some_and(labels)
    }

    /// Other versions of the same objects.
    fn versions(&self) -> Vec<Arc<Kind>> {
        let own = self.review.kind;
        let Some(kinds) = self.lookup.kinds() else { return Vec::new() };
        let same = kinds.iter().filter(|kind| {
            kind.storage == own.storage && (&kind.group, &kind.version) != (&own.group, &own.version)
        });
        same.cloned().collect()
    }

    fn matched(&self, rules: &[Rule], versions: &[Arc<Kind>]) -> Option<Matched> {
        if rules.iter().any(|rule| rule.matches(self, self.review.kind)) {
            return Some(Matched(None));
        }
        let mut pairs = rules.iter().flat_map(|rule| versions.iter().map(move |kind| (rule, kind)));
        let found = pairs.find(|(rule, kind)| rule.matches(self, kind));
        found.map(|(_, kind)| Matched(Some(Arc::clone(kind))))
    }
}

impl Matching {
    /// Reads the condition of a webhook (`rules`) or of a policy or binding (`resourceRules`).
    pub(super) fn new(value: &Value) -> Self {
        let selector = |key: &str| match value.get(key) {
            Some(selector) if !selector.is_null() => {
                LabelSelector::from_object(selector).map_err(|error| error.to_string())
            }
            _ => Ok(LabelSelector::from_map([])),
        };
        let mut included = rules(value, "rules");
        included.extend(rules(value, "resourceRules"));
        Self {
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
            rules: included,
            excluded: rules(value, "excludeResourceRules"),
            equivalent: value.get("matchPolicy").is_none_or(|policy| policy != "Exact"),
        }
    }

    /// As what a write matches, if it does. `open`: without rules everything does, as with bindings.
    ///
    /// # Errors
    /// When it cannot be found out although the rest matches.
    pub(super) async fn matches(&self, write: &Write<'_>, open: bool) -> Result<Option<Matched>> {
        let everything = open && self.rules.is_empty();
        // Most writes are of a status, which few ask about: other versions need not be looked for.
        if (!everything && !self.rules.iter().any(|rule| rule.is_about(write))) || notes::is_decided() {
            return Ok(None);
        }
        let versions = if self.equivalent { write.versions() } else { Vec::new() };
        if write.matched(&self.excluded, &versions).is_some() {
            return Ok(None);
        }
        let matched = if everything { Some(Matched(None)) } else { write.matched(&self.rules, &versions) };
        let Some(matched) = matched else { return Ok(None) };
        let objects = self.objects.as_ref().map_err(Error::internal)?;
        if !objects.is_empty() && !write.has_labels(objects) {
            return Ok(None);
        }
        let namespaces = self.namespaces.as_ref().map_err(Error::internal)?;
        if write.namespace().is_empty() || namespaces.is_empty() {
            return Ok(Some(matched));
        }
        let labels = write.namespace_labels().await?;
        Ok(namespaces.matches_object(&labels).then_some(matched))
    }
}
