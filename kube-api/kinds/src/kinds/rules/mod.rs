//! The rules of the built-in kinds: one set of hook functions per kind.

mod app_armor;
mod batch;
mod cleanup;
mod custom_resource_definition;
mod defaults;
mod extensions;
mod fields;
mod label_keys;
mod lifecycle;
mod pod;
pub(super) mod pod_resources;
mod service;
mod small_kinds;
mod stored_pod_spec;
mod versioned;
mod warnings;
mod workload;

use std::fmt;
use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::gates::BehaviorGates;
use kube_api_schema::object::{list, text};
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::validate::tables::KindValidator;
use super::{KindRules, Lifecycle, convert};
use defaults::DefaultingRules;
use fields::{object_at, restore, set_default, sync_singular_and_plural};
pub(super) use pod::qos_class;

/// [`KindRules`] built from hook functions. Each kind overrides only the hooks that it needs.
struct BuiltinRules {
    /// Normalizes the fields that the schema does not describe, and returns the paths of unknown fields.
    normalize: fn(&mut Value) -> Vec<String>,
    /// The constant, table-driven defaults; see [`DefaultingRules`].
    table_defaults: DefaultingRules,
    /// Sets the defaults that depend on other fields. Runs after the table-driven defaults.
    set_defaults: fn(&mut Value),
    on_create: fn(&mut Value),
    /// The JSON pointer of the object's pod spec or pod template, which must change only when a client
    /// changes it; see [`stored_pod_spec`].
    pod_pointer: Option<&'static str>,
    /// The kind's schema, if it has a pod spec or pod template.
    schema: Option<SchemaRef>,
    on_update: fn(&mut Value, &Value),
    /// Restores the fields that a status update may not change.
    on_status_update: fn(&mut Value, &Value),
    /// Whether an update is valid under the looser rules for what the old object had.
    is_valid_as_stored: fn(&Value, &Value) -> bool,
    /// The fields that are dropped or rounded when an object is received.
    cleanups: &'static [cleanup::FieldNormalizationRule],
    checks: KindValidator,
    warnings: fn(&Value) -> Vec<String>,
    /// Replaces `warnings` in an update, and runs only if that changes the generation.
    spec_warnings: Option<fn(&Value) -> Vec<String>>,
    lifecycle: Lifecycle,
    grace_period: fn(&Value) -> Option<i64>,
    conversion: convert::VersionConversion,
}

impl fmt::Debug for BuiltinRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BuiltinRules").field("table_defaults", &self.table_defaults).finish_non_exhaustive()
    }
}

impl BuiltinRules {
    /// Rules without hooks, as the base for each kind's rules.
    const NONE: Self = Self {
        normalize: |_| Vec::new(),
        table_defaults: DefaultingRules::NONE,
        set_defaults: |_| {},
        on_create: |_| {},
        pod_pointer: None,
        schema: None,
        on_update: |_, _| {},
        on_status_update: |_, _| {},
        is_valid_as_stored: |_, _| false,
        cleanups: &[],
        checks: KindValidator::NONE,
        warnings: |_| Vec::new(),
        spec_warnings: None,
        lifecycle: Lifecycle::DEFAULT,
        grace_period: |_| None,
        conversion: convert::IDENTITY_CONVERSION,
    };
}

/// The maximum total size of an object's warnings, in bytes. They are sent as headers, whose size clients limit.
const MAX_WARNINGS_BYTES: usize = 4096;

fn truncate_warnings(mut warnings: Vec<String>) -> Vec<String> {
    let mut remaining = MAX_WARNINGS_BYTES;
    warnings.retain(|warning| {
        remaining = remaining.saturating_sub(warning.len());
        remaining > 0
    });
    warnings
}

impl KindRules for BuiltinRules {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        (self.normalize)(object)
    }

    fn default(&self, object: &mut Value) {
        cleanup::apply(self.cleanups, object);
        self.table_defaults.apply(object);
        (self.set_defaults)(object);
    }

    fn prepare_create(&self, object: &mut Value) {
        (self.on_create)(object);
    }

    fn prepare_update(&self, new: &mut Value, old: &Value) {
        if let Some(pointer) = self.pod_pointer {
            stored_pod_spec::restore_if_only_defaulted(self, pointer, new, old);
        }
        (self.on_update)(new, old);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        self.checks.validate_object(object)
    }

    fn validate_ratcheting(
        &self,
        new: &Value,
        old: &Value,
        _warn: &dyn Fn(String),
    ) -> Option<Vec<FieldError>> {
        let is_valid = self.checks.is_valid_where_changed(new, old) || (self.is_valid_as_stored)(new, old);
        if is_valid { Some(Vec::new()) } else { None }
    }

    fn prepare_status_update(&self, new: &mut Value, old: &Value) {
        (self.on_status_update)(new, old);
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = self.checks.validate_update(new, old);
        if errors.is_empty() {
            return errors;
        }

        // Apply defaults to the old object too: it may predate a default, and adding that default is not
        // a change.
        let mut old = old.clone();
        self.default(&mut old);
        let recurring = self.checks.validate_update(new, &old);
        errors.retain(|error| {
            recurring.iter().any(|other| other.kind == error.kind && other.path == error.path)
        });
        errors
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        truncate_warnings((self.warnings)(object))
    }

    fn warnings_on_update(&self, new: &Value, old: &Value) -> Vec<String> {
        match self.spec_warnings {
            None => self.warnings(new),
            Some(_) if new["metadata"]["generation"] == old["metadata"]["generation"] => Vec::new(),
            Some(spec_warnings) => truncate_warnings(spec_warnings(new)),
        }
    }

    fn validate_status_update(&self, new: &Value, old: &Value, _warn: &dyn Fn(String)) -> Vec<FieldError> {
        self.checks.validate_status_update(new, old)
    }

    fn lifecycle(&self) -> Lifecycle {
        self.lifecycle
    }

    fn grace(&self, object: &Value) -> Option<i64> {
        (self.grace_period)(object)
    }

    fn write_stored(&self, object: &mut Value) {
        (self.conversion.to_storage)(object);
    }

    fn read_stored(&self, object: &mut Value) {
        (self.conversion.from_storage)(object);
    }
}

/// Builds the rules of a built-in kind, from its hand-written hooks and its entries in the tables.
pub(super) fn for_kind(gates: BehaviorGates, group: &str, kind: &str) -> Arc<dyn KindRules> {
    let level = gates.level;
    let hooks = hooks_for(group, kind).unwrap_or(BuiltinRules::NONE);
    let hooks = versioned::with_version_changes(level, group, kind, hooks);
    let schema = if hooks.pod_pointer.is_some() { schema_of(level, group, kind) } else { None };

    Arc::new(BuiltinRules {
        table_defaults: DefaultingRules::from_table(level, &format!("{group}/{kind}")),
        cleanups: cleanup::rules_for(group, kind),
        checks: KindValidator::builtin(gates, group, kind),
        schema,
        lifecycle: lifecycle::lifecycle(group, kind),
        conversion: convert::builtin_conversion(group, kind).unwrap_or(convert::IDENTITY_CONVERSION),
        ..hooks
    })
}

/// Returns the warning for the clients of a deprecated built-in kind.
pub(super) fn deprecation(group: &str, kind: &str) -> Option<&'static str> {
    match (group, kind) {
        ("", "Endpoints") => Some(warnings::ENDPOINTS_DEPRECATION),
        _ => None,
    }
}

/// Returns a kind's hand-written hooks, in addition to its table-driven defaults and validation.
fn hooks_for(group: &str, kind: &str) -> Option<BuiltinRules> {
    Some(match (group, kind) {
        ("", "Pod") => BuiltinRules { grace_period: lifecycle::pod_grace_period, ..pod::rules() },
        ("", "Service") => service::rules(),
        ("", "Namespace") => small_kinds::namespace(),
        ("", "Node") => small_kinds::node(),
        ("", "PersistentVolume") => small_kinds::persistent_volume(),
        ("", "PersistentVolumeClaim") => small_kinds::persistent_volume_claim(),
        ("", "Secret") => small_kinds::secret(),
        ("", "LimitRange") => small_kinds::limit_range(),
        ("", "PodTemplate") => BuiltinRules {
            set_defaults: |object| pod::default_template(object, "/template"),
            pod_pointer: Some("/template"),
            warnings: warnings::pod_template,
            ..BuiltinRules::NONE
        },
        ("", "ReplicationController") => workload::replication_controller(),
        ("", "Endpoints") => BuiltinRules { warnings: warnings::endpoints, ..BuiltinRules::NONE },
        ("discovery.k8s.io", "EndpointSlice") => {
            BuiltinRules { warnings: warnings::endpoint_slice, ..BuiltinRules::NONE }
        }
        ("apps", "Deployment") => workload::deployment(),
        ("apps", "ReplicaSet" | "StatefulSet") => workload::with_template(),
        ("apps", "DaemonSet") => workload::daemon_set(),
        ("batch", "Job") => batch::job(),
        ("batch", "CronJob") => batch::cron_job(),
        ("autoscaling", "HorizontalPodAutoscaler") => {
            BuiltinRules { set_defaults: convert::autoscaler::default, ..BuiltinRules::NONE }
        }
        ("networking.k8s.io", "NetworkPolicy") => small_kinds::network_policy(),
        ("rbac.authorization.k8s.io", "RoleBinding" | "ClusterRoleBinding") => small_kinds::role_binding(),
        ("networking.k8s.io", "Ingress") => {
            BuiltinRules { warnings: warnings::ingress, ..BuiltinRules::NONE }
        }
        ("apiextensions.k8s.io", "CustomResourceDefinition") => custom_resource_definition::rules(),
        _ => return extensions::hooks_for(group, kind),
    })
}

/// Returns the schema of a kind with a pod spec or pod template. All such kinds have the version `v1`.
fn schema_of(level: Level, group: &str, kind: &str) -> Option<SchemaRef> {
    let package = if group.is_empty() { "core" } else { group };
    kube_api_schema::schema::builtin(level, &format!("io.k8s.api.{package}.v1.{kind}"))
}
