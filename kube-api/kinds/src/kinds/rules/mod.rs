//! The strategies of the built-in kinds that have rules of their own: one row of functions per kind.

mod app_armor;
mod batch;
mod configuration;
mod defaults;
mod definition;
mod extensions;
mod fields;
mod label_keys;
mod later;
mod lifecycle;
mod pod;
mod reference;
mod service;
mod stored;
mod tidy;
mod warnings;
mod workload;

use std::fmt;
use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::validate::tables::Table;
use super::{Lifecycle, Strategy, convert};
use defaults::Defaults;
use fields::{fill, first_of, list, object_at, restore, text};
pub(super) use pod::quality_of_service;

/// A strategy made of functions; each row names those it needs.
struct Rules {
    /// Brings into shape what the schema does not describe; returns unknown fields.
    shape: fn(&mut Value) -> Vec<String>,
    /// Defaults that are plain facts, see [`Defaults`].
    defaults: Defaults,
    /// Defaults that depend on other fields; run after the plain ones.
    default: fn(&mut Value),
    create: fn(&mut Value),
    /// Where in an object a description of pods lies, which changes only when somebody changes it, see [`stored`].
    pods: &'static str,
    /// What objects with such a place look like.
    schema: Option<SchemaRef>,
    update: fn(&mut Value, &Value),
    /// Restores what an update of the status may not touch.
    status: fn(&mut Value, &Value),
    /// What is taken out or rounded when an object comes in.
    tidy: &'static [tidy::Line],
    deprecation: Option<&'static str>,
    checks: Table,
    warnings: fn(&Value) -> Vec<String>,
    lifecycle: Lifecycle,
    grace: fn(&Value) -> Option<i64>,
    versions: convert::Versions,
}

impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rules").field("defaults", &self.defaults).finish_non_exhaustive()
    }
}

impl Rules {
    /// No rules at all; what a row starts from.
    const NONE: Self = Self {
        shape: |_| Vec::new(),
        defaults: Defaults::NONE,
        default: |_| {},
        create: |_| {},
        pods: "",
        schema: None,
        update: |_, _| {},
        status: |_, _| {},
        tidy: &[],
        deprecation: None,
        checks: Table::NONE,
        warnings: |_| Vec::new(),
        lifecycle: Lifecycle::DEFAULT,
        grace: |_| None,
        versions: convert::SAME,
    };
}

/// The bytes of all warnings about an object. They travel in headers, of which clients read only so much.
const MAX_WARNINGS: usize = 4096;

impl Strategy for Rules {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        (self.shape)(object)
    }

    fn default(&self, object: &mut Value) {
        tidy::apply(self.tidy, object);
        self.defaults.apply(object);
        (self.default)(object);
    }

    fn prepare_create(&self, object: &mut Value) {
        (self.create)(object);
    }

    fn prepare_update(&self, new: &mut Value, old: &Value) {
        if !self.pods.is_empty() {
            stored::keep(self, self.pods, new, old);
        }
        (self.update)(new, old);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        self.checks.object(object)
    }

    fn prepare_status_update(&self, new: &mut Value, old: &Value) {
        (self.status)(new, old);
    }

    fn deprecation(&self) -> Option<&str> {
        self.deprecation
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut found = self.checks.changes(new, old);
        if !found.is_empty() {
            // What is filled in today may not have been when the object was stored; that is no change.
            let mut old = old.clone();
            self.default(&mut old);
            let real = self.checks.changes(new, &old);
            found.retain(|error| {
                real.iter().any(|other| (other.kind, &other.path) == (error.kind, &error.path))
            });
        }
        found
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        let (mut found, mut room) = ((self.warnings)(object), MAX_WARNINGS);
        found.retain(|warning| {
            room = room.saturating_sub(warning.len());
            room > 0
        });
        found
    }

    fn validate_status_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        self.checks.status(new, old)
    }

    fn lifecycle(&self) -> Lifecycle {
        self.lifecycle
    }

    fn grace(&self, object: &Value) -> Option<i64> {
        (self.grace)(object)
    }

    fn write_stored(&self, object: &mut Value) {
        (self.versions.to_storage)(object);
    }

    fn read_stored(&self, object: &mut Value) {
        (self.versions.from_storage)(object);
    }
}

/// The strategy of a built-in kind.
pub(super) fn strategy(level: Level, group: &str, kind: &str) -> Arc<dyn Strategy> {
    let (defaults, checks) =
        (Defaults::of(level, &format!("{group}/{kind}")), Table::builtin(level, group, kind));
    let (lifecycle, versions) = (lifecycle::lifecycle(group, kind), convert::versions(group, kind));
    let rules = Rules { tidy: tidy::lines(group, kind), ..own(group, kind).unwrap_or(Rules::NONE) };
    let rules = later::at(level, group, kind, rules);
    let schema = if rules.pods.is_empty() { None } else { schema_of(level, group, kind) };
    let versions = versions.unwrap_or(convert::SAME);
    Arc::new(Rules { defaults, checks, schema, lifecycle, versions, ..rules })
}

/// What a kind has beyond its lines in the tables.
fn own(group: &str, kind: &str) -> Option<Rules> {
    Some(match (group, kind) {
        ("", "Pod") => Rules { grace: lifecycle::pod_grace, ..pod::rules() },
        ("", "Service") => service::rules(),
        ("", "Namespace") => configuration::namespace(),
        ("", "Node") => configuration::node(),
        ("", "PersistentVolume") => configuration::persistent_volume(),
        ("", "PersistentVolumeClaim") => configuration::claim(),
        ("", "Secret") => configuration::secret(),
        ("", "LimitRange") => configuration::limit_range(),
        ("", "PodTemplate") => Rules {
            default: |o| pod::default_template(o, "/template"),
            pods: "/template",
            warnings: warnings::lone_template,
            ..Rules::NONE
        },
        ("", "ReplicationController") => workload::replication_controller(),
        ("", "Endpoints") => {
            Rules { warnings: warnings::endpoints, deprecation: Some(warnings::ENDPOINTS), ..Rules::NONE }
        }
        ("discovery.k8s.io", "EndpointSlice") => Rules { warnings: warnings::endpoint_slice, ..Rules::NONE },
        ("apps", "Deployment") => workload::deployment(),
        ("apps", "ReplicaSet" | "StatefulSet") => workload::with_template(),
        ("apps", "DaemonSet") => workload::daemon_set(),
        ("batch", "Job") => batch::job(),
        ("batch", "CronJob") => batch::cron_job(),
        ("autoscaling", "HorizontalPodAutoscaler") => {
            Rules { default: convert::autoscaler::default, ..Rules::NONE }
        }
        ("networking.k8s.io", "NetworkPolicy") => configuration::network_policy(),
        ("rbac.authorization.k8s.io", "RoleBinding" | "ClusterRoleBinding") => configuration::role_binding(),
        ("networking.k8s.io", "Ingress") => Rules { warnings: warnings::ingress, ..Rules::NONE },
        ("apiextensions.k8s.io", "CustomResourceDefinition") => definition::rules(),
        _ => return extensions::own(group, kind),
    })
}

/// Every kind that describes pods is of version 1.
fn schema_of(level: Level, group: &str, kind: &str) -> Option<SchemaRef> {
    let package = if group.is_empty() { "core" } else { group };
    kube_api_schema::schema::builtin_at(level, &format!("io.k8s.api.{package}.v1.{kind}"))
}
