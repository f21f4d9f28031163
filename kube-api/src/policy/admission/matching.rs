//! Matches requests against the rules and selectors of admission webhooks, policies and bindings.

use std::sync::Arc;

use kube_api_kinds::kinds::Kind;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::list;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::selector::{LabelSelector, SelectorError};
use serde_json::Value;

pub(super) use super::matched::MatchedApiVersion;
use super::{CONNECT, Review, namespace, operation_name};

/// An operation that the rules of webhooks and policies can name: a write, or a connection to a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OperationName {
    Create,
    Update,
    Delete,
    Connect,
}

impl OperationName {
    pub(super) const COUNT: usize = 4;

    /// Returns the operation as rules, reviews and metrics spell it.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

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
    /// An invalid selector is kept as its error, which fails only the requests that the rules match.
    namespace_selector: Result<LabelSelector, SelectorError>,
    object_selector: Result<LabelSelector, SelectorError>,
    rules: Vec<ResourceRule>,
    excluded: Vec<ResourceRule>,
    /// Whether the absence of rules selects every request, as it does in a binding.
    matches_all: bool,
    /// Whether `matchPolicy` is `Equivalent`, so that other API versions of the resource also match.
    equivalent: bool,
}

#[derive(Debug)]
struct ResourceRule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Patterns of the form `resource` or `resource/subresource`, in which either part may be `*`.
    resources: Vec<String>,
    scope: RuleScope,
    names: Vec<String>,
}

/// The `scope` of a rule.
#[derive(Debug, Clone, Copy)]
enum RuleScope {
    Cluster,
    Namespaced,
    /// `*`, which is also the default.
    All,
}

impl RuleScope {
    fn of_rule(rule: &Value) -> Self {
        match rule["scope"].as_str() {
            Some("Cluster") => Self::Cluster,
            Some("Namespaced") => Self::Namespaced,
            _ => Self::All,
        }
    }
}

impl RequestMatcher {
    /// Parses the match criteria of a webhook (`rules`) or of a policy (`resourceRules`).
    pub(super) fn new(criteria: &Value) -> Self {
        let rules = list(criteria, "/rules").iter().chain(list(criteria, "/resourceRules"));
        Self {
            namespace_selector: parse_selector(&criteria["namespaceSelector"]),
            object_selector: parse_selector(&criteria["objectSelector"]),
            rules: rules.map(ResourceRule::new).collect(),
            excluded: list(criteria, "/excludeResourceRules").iter().map(ResourceRule::new).collect(),
            matches_all: false,
            equivalent: criteria["matchPolicy"] != "Exact",
        }
    }

    /// Parses the `matchResources` of a binding, in which an empty rule list matches every request.
    pub(super) fn for_binding(criteria: &Value) -> Self {
        let matcher = Self::new(criteria);
        Self { matches_all: matcher.rules.is_empty(), ..matcher }
    }

    /// Returns the version in which the request matches, if any.
    ///
    /// # Errors
    /// Fails if the rules match but a selector cannot be evaluated.
    pub(super) async fn matches(&self, attrs: &AdmissionAttributes<'_>) -> Result<Option<MatchedApiVersion>> {
        // Webhooks and policies see a request such as an eviction, but not the writes that execute it.
        if attrs.review.context.is_admitted() {
            return Ok(None);
        }
        let Some(matched) = self.match_resource(attrs) else { return Ok(None) };

        let objects = self.object_selector.as_ref().map_err(Error::internal)?;
        if !objects.is_empty() && !attrs.matches_object_selector(objects) {
            return Ok(None);
        }

        // The namespace selector comes last, because it may have to read the Namespace.
        let namespaces = self.namespace_selector.as_ref().map_err(Error::internal)?;
        if attrs.namespace().is_empty() || namespaces.is_empty() {
            return Ok(Some(matched));
        }
        let labels = attrs.namespace_labels().await?;
        if namespaces.matches_object(&labels) { Ok(Some(matched)) } else { Ok(None) }
    }

    /// Matches the request against the rules and the exclusions, without the selectors.
    fn match_resource(&self, attrs: &AdmissionAttributes<'_>) -> Option<MatchedApiVersion> {
        // Fast path: most writes are status updates, which few rules match, so skip the search for equivalent
        // versions.
        if !self.matches_all && !self.rules.iter().any(|rule| rule.matches_operation_and_subresource(attrs)) {
            return None;
        }

        let versions = if self.equivalent { attrs.equivalent_versions() } else { Vec::new() };
        if attrs.match_rules(&self.excluded, &versions).is_some() {
            return None;
        }
        if self.matches_all {
            return Some(MatchedApiVersion::Requested);
        }
        attrs.match_rules(&self.rules, &versions)
    }
}

impl ResourceRule {
    fn new(rule: &Value) -> Self {
        Self {
            operations: string_list(rule, "/operations"),
            groups: string_list(rule, "/apiGroups"),
            versions: string_list(rule, "/apiVersions"),
            resources: string_list(rule, "/resources"),
            scope: RuleScope::of_rule(rule),
            names: string_list(rule, "/resourceNames"),
        }
    }

    /// Whether the rule matches the request's operation and subresource, ignoring the resource.
    fn matches_operation_and_subresource(&self, attrs: &AdmissionAttributes<'_>) -> bool {
        any_matches(&self.operations, attrs.operation.as_str())
            && self.resources.iter().any(|pattern| {
                let (_, subresource) = split_pattern(pattern);
                pattern_matches(subresource, attrs.review.subresource)
            })
    }

    /// Whether the rule matches the request, if that is taken to be for the API version of `kind`.
    fn matches(&self, attrs: &AdmissionAttributes<'_>, kind: &Kind) -> bool {
        let review = attrs.review;
        let is_namespaced = !review.namespace.is_empty() && !is_namespace(kind);
        let is_in_scope = match self.scope {
            RuleScope::Cluster => !is_namespaced,
            RuleScope::Namespaced => is_namespaced,
            RuleScope::All => true,
        };

        is_in_scope
            && any_matches(&self.operations, attrs.operation.as_str())
            && any_matches(&self.groups, &kind.group)
            && any_matches(&self.versions, &kind.version)
            && self.matches_resource(resource_name(review, kind), review.subresource)
            && (self.names.is_empty() || self.names.iter().any(|name| name == review.name))
    }

    fn matches_resource(&self, resource: &str, subresource: &str) -> bool {
        self.resources.iter().any(|pattern| {
            let (resource_pattern, subresource_pattern) = split_pattern(pattern);
            pattern_matches(resource_pattern, resource) && pattern_matches(subresource_pattern, subresource)
        })
    }
}

impl<'w> AdmissionAttributes<'w> {
    /// Returns the attributes of a create, update or delete request.
    pub(super) fn for_write(
        review: &'w Review<'w>,
        object: Option<&'w Value>,
        old: Option<&'w Value>,
        lookup: &'w dyn Lookup,
    ) -> Self {
        Self { review, operation: operation_name(review.operation), object, old, lookup }
    }

    /// Returns the attributes of a `CONNECT` request, whose options take the place of the object.
    pub(super) fn for_connect(review: &'w Review<'w>, options: &'w Value, lookup: &'w dyn Lookup) -> Self {
        Self { review, operation: CONNECT, object: Some(options), old: None, lookup }
    }

    /// Returns the request's namespace. For a Namespace object, that is its own name.
    pub(super) fn namespace(&self) -> &str {
        if is_namespace(self.review.kind) { self.review.name } else { self.review.namespace }
    }

    async fn namespace_labels(&self) -> Result<Value> {
        // A Namespace that is being written is matched by its new labels, since it may not be stored yet.
        if is_namespace(self.review.kind)
            && self.review.subresource.is_empty()
            && let Some(object) = self.object
        {
            return Ok(labels(object).clone());
        }

        let name = self.namespace();
        match namespace::read(name, self.review.context, self.lookup).await? {
            Some(namespace) => Ok(labels(&namespace).clone()),
            None => Err(Error::NotFound(Target::new("", "namespaces", name))),
        }
    }

    fn matches_object_selector(&self, selector: &LabelSelector) -> bool {
        // For `/scale` these are the parent's labels, so that scaling does not evade the selector.
        self.object.is_some_and(|object| selector.matches_object(labels(object)))
            || self.old.is_some_and(|old| selector.matches_object(labels(old)))
    }

    /// Returns the other API versions that share the resource's storage.
    fn equivalent_versions(&self) -> Vec<Arc<Kind>> {
        let request_kind = self.review.kind;
        let Some(kinds) = self.lookup.kinds() else { return Vec::new() };
        let equivalent = kinds.iter().filter(|kind| {
            kind.storage == request_kind.storage
                && (kind.group != request_kind.group || kind.version != request_kind.version)
        });
        equivalent.cloned().collect()
    }

    /// Returns the version in which a rule matches: the request's own if possible, or else one of `versions`.
    fn match_rules(&self, rules: &[ResourceRule], versions: &[Arc<Kind>]) -> Option<MatchedApiVersion> {
        if rules.iter().any(|rule| rule.matches(self, self.review.kind)) {
            return Some(MatchedApiVersion::Requested);
        }

        for rule in rules {
            if let Some(kind) = versions.iter().find(|kind| rule.matches(self, kind)) {
                return Some(MatchedApiVersion::Equivalent(Arc::clone(kind)));
            }
        }
        None
    }
}

/// Returns the resource name that rules match against. A binding counts as a request to `pods`.
pub(super) fn resource_name<'k>(review: &Review<'_>, kind: &'k Kind) -> &'k str {
    if review.subresource == "binding" { "pods" } else { kind.plural.as_ref() }
}

/// Returns an object's labels, or `null` if it has none.
pub(super) fn labels(object: &Value) -> &Value {
    object.at("/metadata/labels").unwrap_or_default()
}

/// Returns the strings in the array at a JSON pointer.
pub(super) fn string_list(value: &Value, pointer: &str) -> Vec<String> {
    list(value, pointer).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Parses a label selector. An absent one selects everything.
fn parse_selector(selector: &Value) -> Result<LabelSelector, SelectorError> {
    if selector.is_null() { Ok(LabelSelector::from_map([])) } else { LabelSelector::from_object(selector) }
}

/// Splits a resource pattern into its resource and its subresource, which may be empty.
fn split_pattern(pattern: &str) -> (&str, &str) {
    pattern.split_once('/').unwrap_or((pattern, ""))
}

fn pattern_matches(pattern: &str, value: &str) -> bool {
    pattern == "*" || pattern == value
}

fn any_matches(patterns: &[String], value: &str) -> bool {
    patterns.iter().any(|pattern| pattern_matches(pattern, value))
}

fn is_namespace(kind: &Kind) -> bool {
    kind.group.is_empty() && kind.plural == "namespaces"
}
