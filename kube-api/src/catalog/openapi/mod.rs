//! OpenAPI documents of the kinds that are served: version 3, one document per group and version, and version 2, one for all.
//!
//! kubectl reads them for `explain`, for client-side help with `apply`, and to see whether the server validates fields and
//! supports dry runs (the `fieldValidation` and `dryRun` parameters of the patch operation). Each document is built when it
//! is first asked for and kept; building the table of contents builds none of them.

mod defined;
mod flavor;
mod parameters;
mod paths;
mod protobuf;
mod schemas;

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

use crate::catalog::aggregated::{Api, add_openapi};
use flavor::Flavor;

/// The Kubernetes version of the default [`Level`]. Documents name the level of their kinds.
pub const VERSION: &str = Level::V1_35.version();

/// A document and the hash that names its content.
#[derive(Debug, Clone)]
pub struct Document {
    /// The JSON, or protobuf.
    pub bytes: Bytes,
    /// The hash that the table of contents links to; also the `ETag` (to be quoted).
    pub hash: String,
}

/// The documents of one table of kinds.
#[derive(Debug)]
pub struct OpenApi {
    kinds: Arc<Kinds>,
    index: OnceLock<Bytes>,
    v2: OnceLock<Document>,
    v2_protobuf: OnceLock<Document>,
    /// `api/v1`, `apis/apps/v1` to what is there.
    v3: BTreeMap<String, Arc<Place>>,
    /// What others answer for.
    others: Vec<Arc<Api>>,
}

/// The kinds of one version of a group, and their document.
#[derive(Debug, Default)]
struct Place {
    level: Level,
    kinds: Vec<Arc<Kind>>,
    hash: OnceLock<String>,
    document: OnceLock<Document>,
}

impl OpenApi {
    /// Documents of these kinds; cheap.
    pub fn new(kinds: Arc<Kinds>) -> Self {
        let mut places: BTreeMap<String, Place> = BTreeMap::new();
        let level = kinds.level().unwrap_or_default();
        for kind in kinds.iter() {
            places
                .entry(place(kind))
                .or_insert_with(|| Place { level, ..Place::default() })
                .kinds
                .push(Arc::clone(kind));
        }
        let v3 = places.into_iter().map(|(place, kinds)| (place, Arc::new(kinds))).collect();
        Self {
            kinds,
            index: OnceLock::new(),
            v2: OnceLock::new(),
            v2_protobuf: OnceLock::new(),
            v3,
            others: Vec::new(),
        }
    }

    /// Documents of other kinds, and of APIs that others answer for; those that are the same are kept.
    pub(crate) fn with<'a>(&self, kinds: Arc<Kinds>, others: impl Iterator<Item = &'a Arc<Api>>) -> Self {
        let mut new = Self { others: others.cloned().collect(), ..Self::new(kinds) };
        for (name, place) in &mut new.v3 {
            if let Some(known) = self.v3.get(name).filter(|known| known.is_same(place)) {
                *place = Arc::clone(known);
            }
        }
        new
    }

    /// `/openapi/v3`: where the documents are.
    pub fn v3_index(&self) -> Bytes {
        let build = || {
            let entry = |(name, place): (&String, &Arc<Place>)| {
                let url = format!("/openapi/v3/{name}?hash={}", place.hash());
                (name.clone(), json!({"serverRelativeURL": url}))
            };
            let mut paths: Map<String, Value> = self.v3.iter().map(entry).collect();
            paths.extend(self.others.iter().filter_map(|api| api.openapi_v3()));
            Bytes::from(json!({"paths": paths}).to_string())
        };
        self.index.get_or_init(build).clone()
    }

    /// `/openapi/v3/{place}`, e.g. `api/v1` or `apis/apps/v1`. `None`: nothing is served there.
    pub fn v3(&self, place: &str) -> Option<&Document> {
        let place = self.v3.get(place)?;
        Some(place.document.get_or_init(|| {
            let kinds: Vec<&Kind> = place.kinds.iter().map(Arc::as_ref).collect();
            let bytes = document(Flavor::V3, place.level, &kinds).to_string().into();
            Document { bytes, hash: place.hash().to_owned() }
        }))
    }

    /// `/openapi/v2`: everything in one document.
    pub fn v2(&self) -> &Document {
        self.v2.get_or_init(|| {
            let kinds: Vec<&Kind> = self.kinds.iter().map(Arc::as_ref).collect();
            let mut hasher = Sha256::new();
            self.v3.values().for_each(|place| hasher.update(place.hash()));
            let mut value = document(Flavor::V2, self.kinds.level().unwrap_or_default(), &kinds);
            for portion in self.others.iter().filter_map(|api| api.openapi()) {
                hasher.update(portion.to_string());
                add_openapi(&mut value, portion.clone());
            }
            Document { bytes: value.to_string().into(), hash: hex(hasher) }
        })
    }

    /// The OpenAPI v2 document as protobuf (gnostic's `openapi.v2.Document`), with the same hash as its JSON form.
    pub fn v2_protobuf(&self) -> &Document {
        self.v2_protobuf.get_or_init(|| {
            let Document { bytes, hash } = self.v2();
            // What was written as JSON just now is JSON.
            let document = nesting::parse(bytes).unwrap_or_default();
            let unknown =
                &mut |name: &str| tracing::debug!(name, "skipping OpenAPI field with no protobuf equivalent");
            Document { bytes: protobuf::encode(&document, unknown).into(), hash: hash.clone() }
        })
    }
}

impl Place {
    fn is_same(&self, other: &Self) -> bool {
        let mut pairs = self.kinds.iter().zip(&other.kinds);
        self.kinds.len() == other.kinds.len() && pairs.all(|(a, b)| Arc::ptr_eq(a, b))
    }

    /// Changes when the document would: with this crate's version (the embedded schemas), the level and the rows. Hashing the
    /// document instead would mean to build all of them for the table of contents.
    fn hash(&self) -> &str {
        self.hash.get_or_init(|| {
            let mut hasher = Sha256::new();
            hasher.update(env!("CARGO_PKG_VERSION"));
            hasher.update(self.level.version());
            for kind in &self.kinds {
                let row =
                    (&kind.group, &kind.version, &kind.kind, &kind.plural, &kind.verbs, &kind.subresources);
                hasher.update(format!("{row:?}{:?}", kind.scope));
                hasher.update(kind.strategy.open_api().unwrap_or_default());
                if kind.schema.line.is_none() {
                    hasher.update(format!("{:?}", kind.schema.get()));
                }
            }
            hex(hasher)
        })
    }
}

fn hex(hasher: Sha256) -> String {
    hasher.finalize().iter().map(|byte| format!("{byte:02X}")).collect()
}

/// Where a kind's document is: `api/v1`, `apis/apps/v1`.
fn place(kind: &Kind) -> String {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    format!("{root}/{}", kind.api_version())
}

fn document(flavor: Flavor, level: Level, kinds: &[&Kind]) -> Value {
    let paths: Map<String, Value> = kinds.iter().flat_map(|kind| paths::paths(flavor, kind)).collect();
    let roots = kinds.iter().flat_map(|kind| paths::definitions(level, kind));
    let mut schemas = schemas::closure(flavor, roots);
    kinds.iter().for_each(|kind| defined::add(flavor, kind, &mut schemas));
    let info = json!({"title": "Kubernetes", "version": level.version()});
    match flavor {
        Flavor::V2 => json!({"swagger": "2.0", "info": info, "paths": paths, "definitions": schemas}),
        Flavor::V3 => {
            json!({"openapi": "3.0.0", "info": info, "paths": paths, "components": {"schemas": schemas}})
        }
    }
}
