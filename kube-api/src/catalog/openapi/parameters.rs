//! The path and query parameters of OpenAPI operations.

use serde_json::Value;

use super::spec_version::OpenApiVersion;

/// A query parameter, as it is published.
#[derive(Debug)]
pub(super) struct QueryParameter {
    name: &'static str,
    /// The OpenAPI type of the value.
    ty: &'static str,
    description: &'static str,
}

pub(super) const LIST: &[QueryParameter] = &[
    ALLOW_WATCH_BOOKMARKS,
    CONTINUE,
    FIELD_SELECTOR,
    LABEL_SELECTOR,
    LIMIT,
    RESOURCE_VERSION,
    RESOURCE_VERSION_MATCH,
    SEND_INITIAL_EVENTS,
    TIMEOUT_SECONDS,
    WATCH,
];
pub(super) const WRITE: &[QueryParameter] = &[DRY_RUN, FIELD_MANAGER, FIELD_VALIDATION];
pub(super) const PATCH: &[QueryParameter] = &[DRY_RUN, FIELD_MANAGER, FIELD_VALIDATION, FORCE];
pub(super) const DELETE: &[QueryParameter] =
    &[DRY_RUN, GRACE_PERIOD_SECONDS, ORPHAN_DEPENDENTS, PROPAGATION_POLICY];
pub(super) const DELETE_COLLECTION: &[QueryParameter] = &[
    CONTINUE,
    DRY_RUN,
    FIELD_SELECTOR,
    GRACE_PERIOD_SECONDS,
    LABEL_SELECTOR,
    LIMIT,
    ORPHAN_DEPENDENTS,
    PROPAGATION_POLICY,
    RESOURCE_VERSION,
    RESOURCE_VERSION_MATCH,
    SEND_INITIAL_EVENTS,
    TIMEOUT_SECONDS,
];

const ALLOW_WATCH_BOOKMARKS: QueryParameter = boolean(
    "allowWatchBookmarks",
    "Asks a watch for events of type BOOKMARK, which carry only a resource version.",
);
const CONTINUE: QueryParameter = string("continue", "The token of the previous chunk of a list.");
const DRY_RUN: QueryParameter = string(
    "dryRun",
    "When present, indicates that modifications should not be persisted. Valid values are: - All: all dry run stages \
     will be processed",
);
const FIELD_MANAGER: QueryParameter = string(
    "fieldManager",
    "The name of the actor that makes these changes, at most 128 printable characters.",
);
const FIELD_SELECTOR: QueryParameter =
    string("fieldSelector", "Restricts the objects by their fields. Defaults to everything.");
const FIELD_VALIDATION: QueryParameter = string(
    "fieldValidation",
    "What to do about unknown and duplicate fields. Valid values are: - Ignore: drop them silently. - Warn: drop them \
     and send a warning for each. - Strict: fail the request with a BadRequest error.",
);
const FORCE: QueryParameter =
    boolean("force", "Takes fields of other managers over when an apply conflicts with them.");
const GRACE_PERIOD_SECONDS: QueryParameter =
    integer("gracePeriodSeconds", "Seconds before the object is deleted; 0 deletes immediately.");
const LABEL_SELECTOR: QueryParameter =
    string("labelSelector", "Restricts the objects by their labels. Defaults to everything.");
const LIMIT: QueryParameter =
    integer("limit", "The most objects a list returns; more are available with continue.");
const ORPHAN_DEPENDENTS: QueryParameter = boolean("orphanDependents", "Deprecated: use propagationPolicy.");
const PRETTY: QueryParameter = string("pretty", "If 'true', then the output is pretty printed.");
const PROPAGATION_POLICY: QueryParameter =
    string("propagationPolicy", "What happens to dependents: 'Orphan', 'Background' or 'Foreground'.");
const RESOURCE_VERSION: QueryParameter =
    string("resourceVersion", "What resource versions a request may be served from.");
const RESOURCE_VERSION_MATCH: QueryParameter =
    string("resourceVersionMatch", "How resourceVersion is applied to a list.");
const SEND_INITIAL_EVENTS: QueryParameter =
    boolean("sendInitialEvents", "Starts a watch with the current objects.");
const TIMEOUT_SECONDS: QueryParameter =
    integer("timeoutSeconds", "The duration of a list or watch, in seconds.");
const WATCH: QueryParameter = boolean("watch", "Watch for changes and return them as a stream of events.");

impl QueryParameter {
    pub(super) fn to_json(&self, spec_version: OpenApiVersion) -> Value {
        spec_version.parameter("query", self.name, self.ty, self.description)
    }
}

/// Builds the parameters shared by all operations on a path.
pub(super) fn for_path(spec_version: OpenApiVersion, kind: &str, path: &str) -> Vec<Value> {
    let mut parameters = Vec::new();
    if path.contains("{name}") {
        parameters.push(spec_version.parameter("path", "name", "string", &format!("name of the {kind}")));
    }
    if path.contains("{namespace}") {
        let text = "object name and auth scope, such as for teams and projects";
        parameters.push(spec_version.parameter("path", "namespace", "string", text));
    }
    parameters.push(PRETTY.to_json(spec_version));
    parameters
}

const fn boolean(name: &'static str, description: &'static str) -> QueryParameter {
    QueryParameter { name, ty: "boolean", description }
}

const fn integer(name: &'static str, description: &'static str) -> QueryParameter {
    QueryParameter { name, ty: "integer", description }
}

const fn string(name: &'static str, description: &'static str) -> QueryParameter {
    QueryParameter { name, ty: "string", description }
}
