//! OpenAPI documents for the served kinds: one v3 document per group version, and a single v2 document for all.
//!
//! kubectl reads them for `explain`, for client-side `apply`, and to detect support for server-side field
//! validation and dry run (the `fieldValidation` and `dryRun` parameters of the patch operation). Each
//! document is built on first request and cached. Building the v3 index builds none of them.

mod custom_resources;
mod gnostic;
mod json_tree;
mod parameters;
mod paths;
mod protobuf;
mod schemas;
mod spec_version;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_schema::Level;
use kube_api_schema::nesting;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::catalog::aggregated::{AggregatedApi, add_openapi};
use json_tree::{JsonTree, parsed_fields};
use spec_version::OpenApiVersion;

/// The bytes that a custom resource takes in a v3 document besides its schema, rounded up.
const V3_KIND_BYTES: usize = 24 << 10;

/// An encoded document and its content hash.
#[derive(Debug, Clone)]
pub(crate) struct Document {
    /// The document, encoded as JSON or protobuf.
    pub(crate) bytes: Bytes,
    /// The hash used in the links of the v3 index. Also the `ETag`, once quoted.
    pub(crate) hash: String,
}

/// The OpenAPI documents for a set of kinds.
#[derive(Debug)]
pub(crate) struct OpenApi {
    kinds: Arc<Kinds>,
    index: OnceLock<Bytes>,
    v2: OnceLock<Document>,
    v2_protobuf: OnceLock<Document>,
    v3: OnceLock<Arc<GroupVersionSpecs>>,
    /// The v3 documents that were last requested before the kinds changed. Unchanged ones are reused.
    previous_v3: Arc<GroupVersionSpecs>,
    /// The aggregated APIs, whose documents are merged in.
    aggregated_apis: Vec<Arc<AggregatedApi>>,
}

/// The v3 documents by group version path, such as `api/v1` or `apis/apps/v1`.
type GroupVersionSpecs = BTreeMap<String, Arc<GroupVersionSpec>>;

/// The kinds of one group version and their lazily built OpenAPI v3 document.
#[derive(Debug, Default)]
struct GroupVersionSpec {
    level: Level,
    kinds: Vec<Arc<Kind>>,
    hash: OnceLock<String>,
    document: OnceLock<Document>,
}

impl OpenApi {
    /// Creates the OpenAPI documents for these kinds. Cheap, because documents are built lazily.
    pub(crate) fn new(kinds: Arc<Kinds>) -> Self {
        Self {
            kinds,
            index: OnceLock::new(),
            v2: OnceLock::new(),
            v2_protobuf: OnceLock::new(),
            v3: OnceLock::new(),
            previous_v3: Arc::default(),
            aggregated_apis: Vec::new(),
        }
    }

    /// Creates the documents for a new set of kinds and aggregated APIs, reusing those of unchanged group versions.
    pub(crate) fn updated<'a>(
        &self,
        kinds: Arc<Kinds>,
        aggregated_apis: impl Iterator<Item = &'a Arc<AggregatedApi>>,
    ) -> Self {
        let previous_v3 = Arc::clone(self.v3.get().unwrap_or(&self.previous_v3));
        Self { aggregated_apis: aggregated_apis.cloned().collect(), previous_v3, ..Self::new(kinds) }
    }

    fn specs(&self) -> &GroupVersionSpecs {
        self.v3.get_or_init(|| Arc::new(self.build_specs()))
    }

    fn build_specs(&self) -> GroupVersionSpecs {
        let mut kinds_by_path: BTreeMap<String, Vec<Arc<Kind>>> = BTreeMap::new();
        for kind in self.kinds.iter() {
            kinds_by_path.entry(group_version_path(kind)).or_default().push(Arc::clone(kind));
        }

        let level = self.kinds.level().unwrap_or_default();
        let mut specs = GroupVersionSpecs::new();
        for (path, kinds) in kinds_by_path {
            let spec = GroupVersionSpec { level, kinds, ..GroupVersionSpec::default() };
            // An unchanged group version keeps the hash and the document that may already have been built.
            let spec = match self.previous_v3.get(&path) {
                Some(previous) if previous.is_same(&spec) => Arc::clone(previous),
                _ => Arc::new(spec),
            };
            specs.insert(path, spec);
        }
        specs
    }

    /// Returns the `/openapi/v3` index, which links to the document of each group version.
    pub(crate) fn v3_index(&self) -> Bytes {
        self.index.get_or_init(|| self.build_v3_index()).clone()
    }

    fn build_v3_index(&self) -> Bytes {
        let mut paths = Map::new();
        for (path, spec) in self.specs() {
            let url = format!("/openapi/v3/{path}?hash={}", spec.hash());
            paths.insert(path.clone(), json!({"serverRelativeURL": url}));
        }
        paths.extend(self.aggregated_apis.iter().filter_map(|api| api.openapi_v3()));
        Bytes::from(json!({"paths": paths}).to_string())
    }

    /// Returns the v3 document of a group version path, such as `api/v1` or `apis/apps/v1`, or `None` if that
    /// version is not served.
    pub(crate) fn v3(&self, group_version: &str) -> Option<&Document> {
        let group_version = self.specs().get(group_version)?;
        Some(group_version.document.get_or_init(|| {
            let kinds: Vec<&Kind> = group_version.kinds.iter().map(Arc::as_ref).collect();
            let bytes = v3_document(group_version.level, &kinds);
            Document { bytes, hash: group_version.hash().to_owned() }
        }))
    }

    /// Returns the `/openapi/v2` document, which covers all group versions.
    pub(crate) fn v2(&self) -> &Document {
        self.v2.get_or_init(|| {
            let kinds: Vec<&Kind> = self.kinds.iter().map(Arc::as_ref).collect();
            let mut hasher = Sha256::new();
            for spec in self.specs().values() {
                hasher.update(spec.hash());
            }

            let mut value = v2_document(self.kinds.level().unwrap_or_default(), &kinds);
            for portion in self.aggregated_apis.iter().filter_map(|api| api.openapi_v2()) {
                hasher.update(portion.to_string());
                add_openapi(&mut value, portion.clone());
            }
            Document { bytes: value.to_string().into(), hash: hex(hasher) }
        })
    }

    /// The OpenAPI v2 document as protobuf (gnostic's `openapi.v2.Document`), with the same hash as its JSON form.
    pub(crate) fn v2_protobuf(&self) -> &Document {
        self.v2_protobuf.get_or_init(|| {
            let Document { bytes, hash } = self.v2();
            // Parsing cannot fail, because the bytes were just serialized as JSON.
            let document = nesting::parse(bytes).unwrap_or_default();
            let on_unknown =
                &mut |name: &str| tracing::debug!(name, "skipping OpenAPI field with no protobuf equivalent");
            Document { bytes: protobuf::encode(&document, on_unknown).into(), hash: hash.clone() }
        })
    }
}

impl GroupVersionSpec {
    fn is_same(&self, other: &Self) -> bool {
        let mut pairs = self.kinds.iter().zip(&other.kinds);
        self.kinds.len() == other.kinds.len() && pairs.all(|(a, b)| Arc::ptr_eq(a, b))
    }

    /// Hashes the document's inputs: this crate's version (for the embedded schemas), the emulated Kubernetes
    /// version and the kinds. Hashing the document itself would force the v3 index to build every document.
    fn hash(&self) -> &str {
        self.hash.get_or_init(|| {
            let mut hasher = Sha256::new();
            hasher.update(env!("CARGO_PKG_VERSION"));
            hasher.update(self.level.version());
            for kind in &self.kinds {
                let row =
                    (&kind.group, &kind.version, &kind.kind, &kind.plural, &kind.verbs, &kind.subresources);
                hasher.update(format!("{row:?}{:?}", kind.scope));
                if let Some(published) = kind.open_api.as_deref() {
                    hasher.update(&kind.schema.name);
                    hasher.update(published);
                } else if kind.schema.line.is_none() {
                    // Only embedded definitions have a line in the descriptions file. The versions above
                    // identify those, and any other definition must be hashed itself.
                    hasher.update(format!("{:?}", kind.schema.get()));
                }
            }
            hex(hasher)
        })
    }
}

fn hex(hasher: Sha256) -> String {
    hex::encode_upper(hasher.finalize())
}

/// Returns the group version path of a kind, such as `api/v1` or `apis/apps/v1`.
fn group_version_path(kind: &Kind) -> String {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    format!("{root}/{}", kind.api_version())
}

fn v2_document(level: Level, kinds: &[&Kind]) -> Value {
    let mut schemas = definition_schemas(OpenApiVersion::V2, level, kinds);
    for kind in kinds {
        custom_resources::add_v2_schemas(kind, &mut schemas);
    }

    // `json!` would copy the large parts.
    let mut document = json!({"swagger": "2.0", "info": info(level)});
    document["paths"] = path_items(OpenApiVersion::V2, kinds).collect();
    document["definitions"] = schemas.into();
    document
}

fn v3_document(level: Level, kinds: &[&Kind]) -> Bytes {
    let mut schemas = parsed_fields(definition_schemas(OpenApiVersion::V3, level, kinds));
    for kind in kinds {
        custom_resources::add_v3_schemas(kind, &mut schemas);
    }

    let paths = path_items(OpenApiVersion::V3, kinds).map(|(path, item)| (path, JsonTree::encode(item)));
    let components = [("schemas".to_owned(), JsonTree::Object(schemas))];
    let document = BTreeMap::from([
        ("components", JsonTree::Object(components.into())),
        ("info", JsonTree::Parsed(info(level))),
        ("openapi", JsonTree::Parsed("3.0.0".into())),
        ("paths", JsonTree::Object(paths.collect())),
    ]);

    let schema_bytes: usize = kinds.iter().filter_map(|kind| kind.open_api.as_deref()).map(str::len).sum();
    let mut bytes = Vec::with_capacity(kinds.len() * V3_KIND_BYTES + schema_bytes);
    // Encoding cannot fail, because all keys are strings.
    let _ = serde_json::to_writer(&mut bytes, &document);
    bytes.into()
}

fn info(level: Level) -> Value {
    json!({"title": "Kubernetes", "version": level.version()})
}

fn path_items(spec_version: OpenApiVersion, kinds: &[&Kind]) -> impl Iterator<Item = (String, Value)> {
    kinds.iter().flat_map(move |kind| paths::paths(spec_version, kind))
}

fn definition_schemas(spec_version: OpenApiVersion, level: Level, kinds: &[&Kind]) -> Map<String, Value> {
    let roots = kinds.iter().flat_map(|kind| paths::definitions(level, kind));
    schemas::transitive_schemas(spec_version, roots)
}
