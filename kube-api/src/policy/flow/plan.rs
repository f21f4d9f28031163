//! What the stored objects mean.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use http::HeaderValue;
use kube_api_schema::object::{meta, text};
use kube_api_storage::request::RequestInfo;
use kube_api_storage::user::User;
use serde::Deserialize;
use serde_json::Value;

use super::defaults::defaults;
use super::due::{Due, due};
use super::level::{Level, Levels, Spec};
use super::metrics::Counts;
use super::rule::Rule;
use super::{GROUP, LEVELS, SCHEMAS};
use crate::catalog::view::Objects;

/// Schemas in the order in which they are asked, and what has to be done about their objects.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) schemas: Vec<Arc<Schema>>,
    pub(crate) due: Vec<Due>,
}

/// Requests of one kind, and the level that they have.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(super) name: String,
    precedence: i64,
    by: By,
    rules: Vec<Rule>,
    pub(super) level: Arc<Level>,
    pub(super) counts: Arc<Counts>,
    /// The uids of the schema and of the level, as answers carry them.
    pub(crate) uids: [HeaderValue; 2],
}

/// What tells flows of one schema apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum By {
    Nothing,
    User,
    Namespace,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaSpec {
    #[serde(default)]
    matching_precedence: i64,
    rules: Option<Vec<Rule>>,
}

impl Plan {
    /// Compiles all objects; those that nobody may do without are there also when they are missing.
    pub(super) fn new(objects: &Objects, levels: &Levels) -> Self {
        let defaults = defaults();
        let missing = |kind: crate::catalog::view::KindName| {
            let stored =
                move |name: &str| objects.of(kind.0, kind.1).any(|object| meta(object, "name") == name);
            let needed = defaults.iter().filter(move |made| made.is_mandatory && made.kind == kind);
            needed.filter(move |made| !stored(made.name)).map(|made| &made.object)
        };
        let specs = objects
            .read(GROUP, LEVELS.1, Spec::read)
            .chain(missing(LEVELS).filter_map(|made| Spec::read(made).ok()));
        let levels = levels.settle(specs.collect());
        let read = |object: &Value| Schema::read(object, &levels);
        let schemas =
            objects.read(GROUP, SCHEMAS.1, read).chain(missing(SCHEMAS).filter_map(|made| read(made).ok()));
        let mut schemas: Vec<Arc<Schema>> = schemas.flatten().map(Arc::new).collect();
        schemas.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
        Self { schemas, due: due(objects) }
    }

    /// The schema of a request. The last one catches whatever no other wants.
    pub(super) fn schema(&self, user: &User, info: &RequestInfo) -> Option<&Arc<Schema>> {
        let matching =
            self.schemas.iter().find(|schema| schema.rules.iter().any(|rule| rule.matches(user, info)));
        matching.or_else(|| self.schemas.iter().rfind(|schema| schema.name == "catch-all"))
    }
}

impl Schema {
    /// `None`: its level does not exist.
    fn read(object: &Value, levels: &[(Arc<Level>, HeaderValue)]) -> Result<Option<Self>, serde_json::Error> {
        let wanted = text(object, "/spec/priorityLevelConfiguration/name");
        let Some((level, level_uid)) = levels.iter().find(|(level, _)| level.name == wanted) else {
            return Ok(None);
        };
        let spec = SchemaSpec::deserialize(&object["spec"])?;
        let name = meta(object, "name").to_owned();
        let by = match text(object, "/spec/distinguisherMethod/type") {
            "ByUser" => By::User,
            "ByNamespace" => By::Namespace,
            _ => By::Nothing,
        };
        let counts = level.counts(&name);
        let uids = [uid(object), level_uid.clone()];
        let (precedence, rules) = (spec.matching_precedence, spec.rules.unwrap_or_default());
        Ok(Some(Self { name, precedence, by, rules, level: Arc::clone(level), counts, uids }))
    }

    /// A hash of whose request it is.
    pub(super) fn flow(&self, user: &User, info: &RequestInfo) -> u64 {
        let whose = match self.by {
            By::Nothing => "",
            By::User => user.name.as_str(),
            By::Namespace => info.namespace.as_str(),
        };
        let mut hasher = DefaultHasher::new();
        (self.name.as_str(), whose).hash(&mut hasher);
        hasher.finish()
    }
}

/// An object's uid as a header; empty for one that is not stored.
pub(super) fn uid(object: &Value) -> HeaderValue {
    HeaderValue::from_str(meta(object, "uid")).unwrap_or_else(|_| HeaderValue::from_static(""))
}
