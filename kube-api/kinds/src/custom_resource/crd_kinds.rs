//! Builds the [`Kind`] for each version of a CRD.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::schema;
use kube_api_schema::schema::{Definition, GroupVersionKind, Property, Schema, SchemaRef, Type};
use kube_api_values::names::NameRule;
use serde_json::{Value, json};

use super::none_converter;
use super::rules::CustomResourceRules;
use crate::convert::{Converter, CrdVersion, CrdVersions};
use crate::crd::definition::{
    is_condition_true, is_true, items, storage_version, version_priority, versions,
};
use crate::crd::structural_schema::{StructuralSchema, VersionSchemas};
use crate::crd::{columns, ranges, rules};
use crate::json_path::JsonPath;
use crate::kinds::{CowStr, Kind, NoHooks, ScalePaths, Scope, SelectableField, StorageKey, Subresource};

const VERBS: [&str; 8] = ["delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"];
const SUBRESOURCE_VERBS: [&str; 3] = ["get", "patch", "update"];

/// The ID that identifies how stored objects are decoded, for a CRD with a converter. It does not
/// depend on the schemas, because the watch cache holds such objects as they are stored.
const CONVERTER_DECODER_ID: u64 = 1;

/// A function that creates the converter for a CRD with a conversion webhook.
pub type ConverterFactory = fn(&Value, &VersionSchemas) -> Option<Arc<dyn Converter>>;

/// The kinds that a CRD defines, one per version.
#[derive(Debug, Default)]
pub struct CrdKinds {
    /// The kinds of the served versions, by version priority.
    pub served: Vec<Arc<Kind>>,
    /// The kind of the storage version, whether or not it is served.
    pub storage: Option<Arc<Kind>>,
}

/// Builds the kinds of an established CRD.
pub fn build_kinds(level: Level, crd: &Value, converter_factory: ConverterFactory) -> CrdKinds {
    let Some(stored) = storage_version(crd) else { return CrdKinds::default() };
    let stored_name = text(stored, "/name");
    let decoder = StoredCustomResourceDecoder::new(level, crd, stored, converter_factory);

    let mut kinds = CrdKinds::default();
    for version in versions(crd) {
        let is_served = is_true(version, "/served");
        let is_stored = text(version, "/name") == stored_name;
        if !is_stored && !is_served {
            continue;
        }

        let kind = Arc::new(build_kind(crd, version, stored_name, &decoder));
        if is_stored {
            kinds.storage = Some(Arc::clone(&kind));
        }
        if is_served {
            kinds.served.push(kind);
        }
    }

    kinds.served.sort_by_key(|kind| version_priority(&kind.version));
    kinds
}

/// Returns the CRD fields that determine its kinds. The kinds need to be rebuilt only when this value changes.
pub fn kinds_fingerprint(crd: &Value) -> Value {
    json!([
        crd.pointer("/metadata/uid"),
        crd.pointer("/metadata/generation"),
        crd.pointer("/status/acceptedNames"),
        crd.pointer("/status/storedVersions"),
        is_condition_true(crd, "Established"),
        has_deletion_timestamp(crd),
    ])
}

/// The schemas and converter with which a CRD's stored objects are decoded.
struct StoredCustomResourceDecoder {
    /// The schema of the storage version.
    schema: Arc<StructuralSchema>,
    /// An ID that changes whenever stored objects have to be decoded again.
    id: u64,
    /// The schemas of all versions.
    schemas: Arc<VersionSchemas>,
    versions: Arc<CrdVersions>,
    converter: Option<Arc<dyn Converter>>,
}

impl StoredCustomResourceDecoder {
    fn new(level: Level, crd: &Value, stored: &Value, converter_factory: ConverterFactory) -> Self {
        let schemas: VersionSchemas = versions(crd)
            .iter()
            .map(|version| (api_version(crd, version), Arc::new(parse_schema(level, version))))
            .collect();
        let converter = converter_factory(crd, &schemas).or_else(|| none_converter::for_crd(crd, &schemas));

        Self {
            schema: schemas.get(&api_version(crd, stored)).cloned().unwrap_or_default(),
            id: if converter.is_some() { CONVERTER_DECODER_ID } else { schema_decoder_id(stored) },
            schemas: Arc::new(schemas),
            versions: Arc::new(crd_versions(level, crd)),
            converter,
        }
    }
}

/// Returns the decoder ID of a CRD without a converter: a hash of the storage version's schema.
fn schema_decoder_id(stored: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    schema_json(stored).hash(&mut hasher);

    // Never use the decoder ID 0, which is reserved for kinds whose stored objects need no decoding.
    hasher.finish().max(CONVERTER_DECODER_ID + 1)
}

/// Returns a version's `openAPIV3Schema` as JSON text.
fn schema_json(version: &Value) -> String {
    version.at("/schema/openAPIV3Schema").map_or_else(|| "{}".to_owned(), Value::to_string)
}

fn crd_versions(level: Level, crd: &Value) -> CrdVersions {
    let by_api_version =
        versions(crd).iter().map(|version| (api_version(crd, version), crd_version(crd, version))).collect();
    CrdVersions { level, by_api_version }
}

fn crd_version(crd: &Value, version: &Value) -> CrdVersion {
    let kind = text(crd, "/status/acceptedNames/kind");
    let apply_schema = schema::structural(kind, &version["schema"]["openAPIV3Schema"]);
    let replicas = scale_paths(version).map(|paths| paths.spec);
    CrdVersion { apply_schema, replicas }
}

fn api_version(crd: &Value, version: &Value) -> String {
    format!("{}/{}", text(crd, "/spec/group"), text(version, "/name"))
}

fn parse_schema(level: Level, version: &Value) -> StructuralSchema {
    let Some(schema) = version.at("/schema/openAPIV3Schema") else { return StructuralSchema::default() };
    if level < Level::V1_36 {
        return StructuralSchema::parse(schema);
    }

    let mut schema = schema.clone();
    ranges::apply_format_ranges(&mut schema);
    StructuralSchema::parse(&schema)
}

fn owned_text(crd: &Value, pointer: &str) -> CowStr {
    text(crd, pointer).to_owned().into()
}

fn owned_texts(crd: &Value, pointer: &str) -> Vec<CowStr> {
    items(crd, pointer).iter().filter_map(Value::as_str).map(|text| text.to_owned().into()).collect()
}

fn build_kind(crd: &Value, version: &Value, stored: &str, decoder: &StoredCustomResourceDecoder) -> Kind {
    let group = owned_text(crd, "/spec/group");
    let name = owned_text(version, "/name");
    let kind = owned_text(crd, "/status/acceptedNames/kind");
    let plural = owned_text(crd, "/status/acceptedNames/plural");
    let is_namespaced = text(crd, "/spec/scope") == "Namespaced";

    Kind {
        schema: envelope_schema(&group, &name, &kind),
        subresources: subresources(crd, version),
        fields: items(version, "/selectableFields").iter().filter_map(selectable_field).collect(),
        storage: StorageKey {
            group: group.clone(),
            plural: plural.clone(),
            version: stored.to_owned().into(),
        },
        singular: owned_text(crd, "/status/acceptedNames/singular"),
        short_names: owned_texts(crd, "/status/acceptedNames/shortNames"),
        categories: owned_texts(crd, "/status/acceptedNames/categories"),
        scope: if is_namespaced { Scope::Namespaced } else { Scope::Cluster },
        verbs: VERBS.map(CowStr::Borrowed).into(),
        is_virtual: false,
        generation: true,
        name_rule: NameRule::Dns1123Subdomain,
        printer: columns::printer(version),
        list_kind: Some(owned_text(crd, "/status/acceptedNames/listKind")),
        deprecation: deprecation_warning(crd, version).map(CowStr::Owned),
        scale: scale_paths(version).unwrap_or_default(),
        open_api: Some(schema_json(version).into()),
        strategy: Arc::new(NoHooks),
        rules: Arc::new(build_rules(crd, version, decoder)),
        validations: Vec::new(),
        group,
        version: name,
        kind,
        plural,
    }
}

fn build_rules(crd: &Value, version: &Value, decoder: &StoredCustomResourceDecoder) -> CustomResourceRules {
    let schema = decoder.schemas.get(&api_version(crd, version)).cloned().unwrap_or_default();
    let open_api_schema = version.at("/schema/openAPIV3Schema").unwrap_or(&Value::Null);

    CustomResourceRules {
        api_version: api_version(crd, version),
        versions: Arc::clone(&decoder.versions),
        schema,
        storage_schema: Arc::clone(&decoder.schema),
        decoder_id: decoder.id,
        schemas: Arc::clone(&decoder.schemas),
        scale: scale_paths(version),
        is_terminating: is_condition_true(crd, "Terminating") || has_deletion_timestamp(crd),
        cel_rules: rules::compile_stored(open_api_schema),
        converter: decoder.converter.clone(),
    }
}

fn has_deletion_timestamp(crd: &Value) -> bool {
    !crd["metadata"]["deletionTimestamp"].is_null()
}

fn to_json_pointer(path: &str) -> Option<CowStr> {
    Some(JsonPath::parse(path)?.pointer()?.into())
}

fn selectable_field(field: &Value) -> Option<SelectableField> {
    let path = text(field, "/jsonPath");
    let name = path.trim_start_matches('.').to_owned().into();
    Some(SelectableField { name, pointer: to_json_pointer(path)?, absent: "".into() })
}

fn scale_paths(version: &Value) -> Option<ScalePaths> {
    if !has_subresource(version, "scale") {
        return None;
    }

    let scale = &version["subresources"]["scale"];
    Some(ScalePaths {
        spec: scale_pointer(scale, "specReplicasPath"),
        status: scale_pointer(scale, "statusReplicasPath"),
        selector: Some(scale_pointer(scale, "labelSelectorPath")),
    })
}

/// Returns one of the `scale` subresource's paths as a JSON pointer; empty if it is unset or not a simple path.
fn scale_pointer(scale: &Value, key: &str) -> CowStr {
    scale[key].as_str().and_then(to_json_pointer).unwrap_or_default()
}

fn has_subresource(version: &Value, name: &str) -> bool {
    version["subresources"][name].is_object()
}

fn subresources(crd: &Value, version: &Value) -> Vec<Subresource> {
    let mut subresources = Vec::new();
    if has_subresource(version, "status") {
        subresources.push(Subresource {
            name: "status".into(),
            verbs: SUBRESOURCE_VERBS.map(CowStr::Borrowed).into(),
            group: owned_text(crd, "/spec/group"),
            version: owned_text(version, "/name"),
            kind: owned_text(crd, "/status/acceptedNames/kind"),
        });
    }
    if has_subresource(version, "scale") {
        subresources.push(Subresource {
            name: "scale".into(),
            verbs: SUBRESOURCE_VERBS.map(CowStr::Borrowed).into(),
            group: "autoscaling".into(),
            version: "v1".into(),
            kind: "Scale".into(),
        });
    }
    subresources
}

/// Returns the warning for clients of a deprecated CRD version.
fn deprecation_warning(crd: &Value, version: &Value) -> Option<String> {
    if !is_true(version, "/deprecated") {
        return None;
    }
    if let Some(given) = version.get("deprecationWarning").and_then(Value::as_str) {
        return Some(given.to_owned());
    }

    let group = text(crd, "/spec/group");
    let kind = text(crd, "/spec/names/kind");
    let name = text(version, "/name");
    let warning = format!("{group}/{name} {kind} is deprecated");

    let preferred = versions(crd)
        .iter()
        .filter(|other| is_true(other, "/served") && !is_true(other, "/deprecated"))
        .map(|other| text(other, "/name"))
        .min_by_key(|name| version_priority(name));

    // Never recommend an older or less stable version.
    if let Some(preferred) = preferred
        && version_priority(preferred) < version_priority(name)
    {
        return Some(format!("{warning}; use {group}/{preferred} {kind}"));
    }
    Some(warning)
}

/// Builds the schema of `apiVersion`, `kind` and `metadata`; the kind's rules handle all other fields. It has
/// the name of the published schema, such as `com.example.v1.Widget`.
fn envelope_schema(group: &str, version: &str, kind: &str) -> SchemaRef {
    let domain: Vec<&str> = group.split('.').rev().collect();
    let metadata = schema::object_meta();

    SchemaRef::new(Definition {
        name: format!("{}.{version}.{kind}", domain.join(".")),
        kinds: vec![GroupVersionKind {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: kind.to_owned(),
        }],
        properties: vec![
            optional_property("apiVersion", Type::String),
            optional_property("kind", Type::String),
            optional_property("metadata", metadata.map_or(Type::Any, Type::Struct)),
        ],
        zeros: Vec::new(),
        scalar: None,
        atomic: false,
        unions: Vec::new(),
        preserve_unknown: true,
        line: None,
        level: Level::V1_35,
    })
}

fn optional_property(name: &str, ty: Type) -> Property {
    Property { name: name.to_owned(), required: false, schema: Schema::of(ty) }
}
