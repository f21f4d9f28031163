//! Matches requests against the rules and selectors of admission webhooks, policies and bindings.

use std::sync::Arc;

use kube_api_kinds::kinds::Kind;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::selector::LabelSelector;
use serde_json::Value;

pub(super) use super::matched::MatchedApiVersion;
use super::{Review, namespace};

/// An admission operation as rules spell it: `CREATE`, `UPDATE`, `DELETE` or `CONNECT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OperationName(pub(super) &'static str);

/// The attributes of a request, as seen by webhooks and policies.
#[derive(Clone, Copy)]
pub(super) struct AdmissionAttributes<'w> {
    pub(super) review: &'w Review<'w>,
    pub(super) operation: OperationName,
    pub(super) object: Option<&'w Value>,
    pub(super) old: Option<&'w Value>,
    pub(super) lookup: &'w dyn Lookup,
}

/// The rules and selectors of a webhook, a policy or a binding.
#[derive(Debug)]
pub(super) struct RequestMatcher {
    namespace_selector: Result<LabelSelector, String>,
    object_selector: Result<LabelSelector, String>,
    rules: Vec<ResourceRule>,
    excluded: Vec<ResourceRule>,
    /// Whether `matchPolicy` is `Equivalent`, so that other API versions of the resource also match.
    equivalent: bool,
}

#[derive(Debug)]
struct ResourceRule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<String>,
    scope: String,
    names: Vec<String>,
}

fn string_list(value: &Value, key: &str) -> Vec<String> {
    let list = value.get(key).and_then(Value::as_array).into_iter().flatten();
    list.filter_map(|text| Some(text.as_str()?.to_owned())).collect()
}

fn parse_rules(value: &Value, key: &str) -> Vec<ResourceRule> {
    let list = value.get(key).and_then(Value::as_array).into_iter().flatten();
    let rule = |rule: &Value| ResourceRule {
        operations: string_list(rule, "operations"),
        groups: string_list(rule, "apiGroups"),
        versions: string_list(rule, "apiVersions"),
        resources: string_list(rule, "resources"),
        scope: rule.get("scope").and_then(Value::as_str).unwrap_or("*").to_owned(),
        names: string_list(rule, "resourceNames"),
    };
    list.map(rule).collect()
}

fn matches_or_wildcard(list: &[String], value: &str) -> bool {
    list.iter().any(|item| item == "*" || item == value)
}

impl ResourceRule {
    /// Whether the rule matches the request's operation and subresource, ignoring the resource.
    fn matches_operation_and_subresource(&self, attrs: &AdmissionAttributes<'_>) -> bool {
        let subresource = attrs.review.subresource;
        let fits = |pattern: &String| {
            let sub = pattern.split_once('/').map_or("", |(_, sub)| sub);
            sub == "*" || sub == subresource
        };
        matches_or_wildcard(&self.operations, attrs.operation.0) && self.resources.iter().any(fits)
    }

    fn matches(&self, attrs: &AdmissionAttributes<'_>, kind: &Kind) -> bool {
        let plural = resource_name(attrs.review, kind);
        let subresource = attrs.review.subresource;
        let resource = |pattern: &String| {
            let (resource, sub) = pattern.split_once('/').unwrap_or((pattern, ""));
            (resource == "*" || resource == plural) && (sub == "*" || sub == subresource)
        };
        let namespaced = !attrs.review.namespace.is_empty() && !is_namespace(kind);
        let scope = match self.scope.as_str() {
            "Namespaced" => namespaced,
            "Cluster" => !namespaced,
            _ => true,
        };
        scope
            && matches_or_wildcard(&self.operations, attrs.operation.0)
            && matches_or_wildcard(&self.groups, &kind.group)
            && matches_or_wildcard(&self.versions, &kind.version)
            && self.resources.iter().any(resource)
            && (self.names.is_empty() || self.names.iter().any(|name| name == attrs.review.name))
    }
}

/// Returns the resource name that rules match against. A binding counts as a request to `pods`.
pub(super) fn resource_name<'k>(review: &Review<'_>, kind: &'k Kind) -> &'k str {
    if review.subresource == "binding" { "pods" } else { kind.plural.as_ref() }
}

fn is_namespace(kind: &Kind) -> bool {
    kind.group.is_empty() && kind.plural == "namespaces"
}

impl AdmissionAttributes<'_> {
    /// Returns the request's namespace. For a Namespace object, that is its own name.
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
        let namespace = namespace::read(name, self.review.context, self.lookup).await?;
        let missing = || Error::NotFound(Target::new("", "namespaces", name));
        namespace.map(|namespace| labels(&namespace)).ok_or_else(missing)
    }

    fn matches_object_selector(&self, selector: &LabelSelector) -> bool {
        // For `/scale` these are the parent's labels, so that scaling does not evade the selector.
        let labels =
            |object: &Value| selector.matches_object(object.at("/metadata/labels").unwrap_or(&Value::Null));
        self.object.is_some_and(labels) || self.old.is_some_and(labels)
    }

    /// Returns the other API versions that share the resource's storage.
    fn equivalent_versions(&self) -> Vec<Arc<Kind>> {
        let request_kind = self.review.kind;
        let Some(kinds) = self.lookup.kinds() else { return Vec::new() };
        let same = kinds.iter().filter(|kind| {
            kind.storage == request_kind.storage
                && (&kind.group, &kind.version) != (&request_kind.group, &request_kind.version)
        });
        same.cloned().collect()
    }

    fn match_rules(&self, rules: &[ResourceRule], versions: &[Arc<Kind>]) -> Option<MatchedApiVersion> {
        if rules.iter().any(|rule| rule.matches(self, self.review.kind)) {
            return Some(MatchedApiVersion(None));
        }
        let mut pairs = rules.iter().flat_map(|rule| versions.iter().map(move |kind| (rule, kind)));
        let found = pairs.find(|(rule, kind)| rule.matches(self, kind));
        found.map(|(_, kind)| MatchedApiVersion(Some(Arc::clone(kind))))
    }
}

impl RequestMatcher {
    /// Parses the match criteria of a webhook (`rules`) or of a policy or binding (`resourceRules`).
    pub(super) fn new(value: &Value) -> Self {
        let selector = |key: &str| match value.get(key) {
            Some(selector) if !selector.is_null() => {
                LabelSelector::from_object(selector).map_err(|error| error.to_string())
            }
            _ => Ok(LabelSelector::from_map([])),
        };
        let mut included = parse_rules(value, "rules");
        included.extend(parse_rules(value, "resourceRules"));
        Self {
            namespace_selector: selector("namespaceSelector"),
            object_selector: selector("objectSelector"),
            rules: included,
            excluded: parse_rules(value, "excludeResourceRules"),
            equivalent: value.get("matchPolicy").is_none_or(|policy| policy != "Exact"),
        }
    }

    /// Returns the version in which the request matches, if any. If `empty_matches_all` is set, as for
    /// bindings, an empty rule list matches every request.
    ///
    /// # Errors
    /// Fails if the rules match but a selector cannot be evaluated.
    pub(super) async fn matches(
        &self,
        attrs: &AdmissionAttributes<'_>,
        empty_matches_all: bool,
    ) -> Result<Option<MatchedApiVersion>> {
        if attrs.review.context.is_admitted() {
            return Ok(None);
        }

        // Fast path: most writes are status updates, which few rules match, so skip the search for equivalent
        // versions.
        let matches_all = empty_matches_all && self.rules.is_empty();
        if !matches_all && !self.rules.iter().any(|rule| rule.matches_operation_and_subresource(attrs)) {
            return Ok(None);
        }

        let versions = if self.equivalent { attrs.equivalent_versions() } else { Vec::new() };
        if attrs.match_rules(&self.excluded, &versions).is_some() {
            return Ok(None);
        }
        let matched = if matches_all {
            Some(MatchedApiVersion(None))
        } else {
            attrs.match_rules(&self.rules, &versions)
        };
        let Some(matched) = matched else { return Ok(None) };
        let objects = self.object_selector.as_ref().map_err(Error::internal)?;
        if !objects.is_empty() && !attrs.matches_object_selector(objects) {
            return Ok(None);
        }
        let namespaces = self.namespace_selector.as_ref().map_err(Error::internal)?;
        if attrs.namespace().is_empty() || namespaces.is_empty() {
            return Ok(Some(matched));
        }
        let labels = attrs.namespace_labels().await?;
        Ok(namespaces.matches_object(&labels).then_some(matched))
    }
}
