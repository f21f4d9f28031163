//! Builds Kubernetes' built-in kinds from their [`definitions`], schemas, rules and printers.

mod definitions;

use std::borrow::Cow;
use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::schema;
use kube_api_schema::schema::SchemaRef;

use super::kind::CowStr;
use super::{Kind, NoHooks, ScalePaths, SelectableField, StorageKey, Subresource, rules};
use crate::columns::Printer;
use definitions::{BASE_KINDS, FieldDefinition, KindDefinition, OPTIONAL_KINDS, VERSIONED_KINDS};

/// Returns the built-in kinds of a Kubernetes version, in discovery order.
pub(super) fn builtin(level: Level) -> impl Iterator<Item = Kind> {
    let later =
        VERSIONED_KINDS.iter().filter(move |(since, _)| *since <= level).flat_map(|(_, kinds)| kinds.iter());
    BASE_KINDS.iter().chain(later).filter_map(move |definition| build_kind(level, definition))
}

/// Returns the kinds that are served only if they are enabled explicitly.
pub(super) fn optional(level: Level) -> impl Iterator<Item = Kind> {
    OPTIONAL_KINDS.iter().filter_map(move |definition| build_kind(level, definition))
}

/// Returns the schema of a subresource's request objects.
pub fn schema_of_subresource(subresource: &Subresource, level: Level) -> Option<SchemaRef> {
    builtin_schema(level, &subresource.group, &subresource.version, &subresource.kind)
}

/// Looks up the schema of a built-in kind. Schema names use the group's first label: `rbac` for
/// `rbac.authorization.k8s.io`.
pub(super) fn builtin_schema(level: Level, group: &str, version: &str, kind: &str) -> Option<SchemaRef> {
    let package = if group.is_empty() { "core" } else { group.split('.').next().unwrap_or(group) };
    let root = match package {
        "apiregistration" => "io.k8s.kube-aggregator.pkg.apis",
        "apiextensions" => "io.k8s.apiextensions-apiserver.pkg.apis",
        _ => "io.k8s.api",
    };
    schema::builtin(level, &format!("{root}.{package}.{version}.{kind}"))
}

/// Builds a kind; `None` if the Kubernetes version has no schema for it.
fn build_kind(level: Level, definition: &KindDefinition) -> Option<Kind> {
    let KindDefinition { api_version, kind, plural, .. } = *definition;
    let (group, version) = split_api_version(api_version);
    let schema = builtin_schema(level, group, version, kind)?;
    let subresources = definition.subresources.split_whitespace();

    Some(Kind {
        group: group.into(),
        version: version.into(),
        kind: kind.into(),
        plural: plural.into(),
        singular: kind.to_lowercase().into(),
        short_names: words(definition.short_names),
        categories: words(definition.categories),
        scope: definition.scope,
        verbs: words(definition.verbs),
        subresources: subresources.filter_map(|name| build_subresource(name, definition)).collect(),
        schema,
        fields: definition.selectable_fields.iter().map(build_selectable_field).collect(),
        storage: storage_key(group, version, kind, plural),
        is_virtual: definition.is_virtual,
        generation: definition.tracks_generation,
        name_rule: definition.name_rule,
        printer: Printer::at(level, group, kind),
        list_kind: None,
        deprecation: rules::deprecation(group, kind).map(Cow::Borrowed),
        scale: ScalePaths::default(),
        open_api: None,
        strategy: Arc::new(NoHooks),
        rules: rules::for_kind(level.into(), group, kind),
        validations: Vec::new(),
    })
}

fn build_subresource(name: &'static str, parent: &KindDefinition) -> Option<Subresource> {
    let verbs = match name {
        "approval" | "ephemeralcontainers" | "resize" | "scale" | "status" => "get patch update",
        "attach" | "exec" | "portforward" => "create get",
        "binding" | "eviction" | "token" => "create",
        "finalize" => "update",
        "log" => "get",
        "proxy" => "create delete get patch update",
        _ => return None,
    };

    // The type of the request and response objects, which for most subresources is the parent's.
    let (api_version, kind): (&'static str, CowStr) = match name {
        "attach" => ("v1", "PodAttachOptions".into()),
        "binding" => ("v1", "Binding".into()),
        "eviction" => ("policy/v1", "Eviction".into()),
        "exec" => ("v1", "PodExecOptions".into()),
        "portforward" => ("v1", "PodPortForwardOptions".into()),
        "proxy" => ("v1", format!("{}ProxyOptions", parent.kind).into()),
        "scale" => ("autoscaling/v1", "Scale".into()),
        "token" => ("authentication.k8s.io/v1", "TokenRequest".into()),
        _ => (parent.api_version, parent.kind.into()),
    };

    let (group, version) = split_api_version(api_version);
    Some(Subresource {
        name: name.into(),
        verbs: words(verbs),
        group: group.into(),
        version: version.into(),
        kind,
    })
}

/// Returns a kind's storage key. Versions that share storage map to the same key.
fn storage_key(group: &'static str, version: &'static str, kind: &str, plural: &'static str) -> StorageKey {
    let (group, version) = match (group, kind) {
        ("events.k8s.io", "Event") => ("", "v1"),
        ("autoscaling", _) => ("autoscaling", "v2"),
        // Keep the storage version of 1.35, so that an upgrade needs no storage migration.
        ("storagemigration.k8s.io", _)
        | (_, "MutatingAdmissionPolicy" | "MutatingAdmissionPolicyBinding") => (group, "v1beta1"),
        _ => (group, version),
    };
    StorageKey { group: group.into(), plural: plural.into(), version: version.into() }
}

fn build_selectable_field(definition: &FieldDefinition) -> SelectableField {
    let FieldDefinition { name, path, absent } = *definition;
    let pointer = format!("/{}", path.replace('.', "/")).into();
    SelectableField { name: name.into(), pointer, absent: absent.into() }
}

fn words(text: &'static str) -> Vec<CowStr> {
    text.split_whitespace().map(Cow::Borrowed).collect()
}

/// Splits an `apiVersion` into its group, which is empty for the core group, and its version.
fn split_api_version(api_version: &'static str) -> (&'static str, &'static str) {
    api_version.split_once('/').unwrap_or(("", api_version))
}
