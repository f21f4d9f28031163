//! Compiles the stored FlowSchemas and priority levels.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use http::HeaderValue;
use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;
use kube_api_schema::object::{meta, text};
use serde::Deserialize;
use serde_json::Value;

use super::defaults::{BootstrapFlowObject, defaults};
use super::level::{ConfiguredLevel, PriorityLevel, PriorityLevelSpec, PriorityLevels};
use super::metrics::FlowSchemaMetrics;
use super::reconcile::{PendingFlowWrite, find_stored, pending_writes};
use super::rule::PolicyRulesWithSubjects;
use super::{LEVELS, SCHEMAS};
use crate::catalog::view::{StaticGroupResource, WatchedObjects};

/// The FlowSchemas in matching order, and the pending writes to the stored objects.
#[derive(Debug)]
pub(crate) struct CompiledFlowConfig {
    pub(super) schemas: Vec<Arc<CompiledFlowSchema>>,
    pub(crate) pending_writes: Vec<PendingFlowWrite>,
}

/// A compiled FlowSchema with its priority level.
#[derive(Debug)]
pub(crate) struct CompiledFlowSchema {
    pub(super) name: String,
    precedence: i64,
    distinguisher: FlowDistinguisher,
    rules: Vec<PolicyRulesWithSubjects>,
    pub(super) level: Arc<PriorityLevel>,
    pub(super) metrics: Arc<FlowSchemaMetrics>,
    /// The UID of the FlowSchema, as a response header value.
    pub(crate) uid: HeaderValue,
    /// The UID of the priority level, as a response header value.
    pub(crate) level_uid: HeaderValue,
}

/// The `distinguisherMethod`, which splits a FlowSchema's requests into flows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FlowDistinguisher {
    Nothing,
    User,
    Namespace,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FlowSchemaSpec {
    #[serde(default)]
    matching_precedence: i64,
    rules: Option<Vec<PolicyRulesWithSubjects>>,
}

impl CompiledFlowConfig {
    /// Compiles all FlowSchemas and priority levels, and adds the mandatory ones if they are not stored.
    pub(super) fn new(objects: &WatchedObjects, levels: &PriorityLevels) -> Self {
        let defaults = defaults();

        let (group, plural) = LEVELS;
        let level_objects = objects.list(group, plural).chain(missing_mandatory(objects, &defaults, LEVELS));
        let levels = levels.apply_specs(level_objects.map(PriorityLevelSpec::parse).collect());

        // `parse_each` logs a malformed FlowSchema. One without a priority level is reported by its `Dangling`
        // condition instead.
        let (group, plural) = SCHEMAS;
        let stored = objects.parse_each(group, plural, |object| CompiledFlowSchema::compile(object, &levels));
        let mut schemas: Vec<Arc<CompiledFlowSchema>> = stored.flatten().map(Arc::new).collect();
        for default in missing_mandatory(objects, &defaults, SCHEMAS) {
            if let Ok(Some(schema)) = CompiledFlowSchema::compile(default, &levels) {
                schemas.push(Arc::new(schema));
            }
        }
        schemas.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));

        Self { schemas, pending_writes: pending_writes(objects) }
    }

    /// Returns the first FlowSchema that matches a request, or `catch-all`.
    pub(super) fn matching_schema(
        &self,
        user: &User,
        info: &RequestInfo,
    ) -> Option<&Arc<CompiledFlowSchema>> {
        let matching =
            self.schemas.iter().find(|schema| schema.rules.iter().any(|rule| rule.matches(user, info)));
        matching.or_else(|| self.schemas.iter().rfind(|schema| schema.name == "catch-all"))
    }
}

impl CompiledFlowSchema {
    /// Compiles a FlowSchema. Returns `None` if its priority level does not exist.
    fn compile(object: &Value, levels: &[ConfiguredLevel]) -> Result<Option<Self>, serde_json::Error> {
        let level_name = text(object, "/spec/priorityLevelConfiguration/name");
        let found = levels.iter().find(|entry| entry.level.name == level_name);
        let Some(ConfiguredLevel { level, uid: level_uid }) = found else { return Ok(None) };

        let spec = FlowSchemaSpec::deserialize(&object["spec"])?;
        let name = meta(object, "name").to_owned();
        let distinguisher = match text(object, "/spec/distinguisherMethod/type") {
            "ByUser" => FlowDistinguisher::User,
            "ByNamespace" => FlowDistinguisher::Namespace,
            _ => FlowDistinguisher::Nothing,
        };
        let metrics = level.schema_metrics(&name);

        Ok(Some(Self {
            name,
            precedence: spec.matching_precedence,
            distinguisher,
            rules: spec.rules.unwrap_or_default(),
            level: Arc::clone(level),
            metrics,
            uid: uid_header(object),
            level_uid: level_uid.clone(),
        }))
    }

    /// Hashes the FlowSchema name and the flow distinguisher of a request.
    pub(super) fn flow_hash(&self, user: &User, info: &RequestInfo) -> u64 {
        let distinguisher = match self.distinguisher {
            FlowDistinguisher::Nothing => "",
            FlowDistinguisher::User => user.name.as_str(),
            FlowDistinguisher::Namespace => info.namespace.as_str(),
        };
        let mut hasher = DefaultHasher::new();
        (self.name.as_str(), distinguisher).hash(&mut hasher);
        hasher.finish()
    }
}

/// Returns the mandatory objects of a kind that are not stored.
fn missing_mandatory<'d>(
    objects: &WatchedObjects,
    defaults: &'d [BootstrapFlowObject],
    kind: StaticGroupResource,
) -> Vec<&'d Value> {
    defaults
        .iter()
        .filter(|default| default.is_mandatory && default.kind == kind)
        .filter(|default| find_stored(objects, kind, default.name).is_none())
        .map(|default| &default.object)
        .collect()
}

/// Returns an object's UID as a header value, which is empty if the object is not stored.
pub(super) fn uid_header(object: &Value) -> HeaderValue {
    HeaderValue::from_str(meta(object, "uid")).unwrap_or_else(|_| HeaderValue::from_static(""))
}
