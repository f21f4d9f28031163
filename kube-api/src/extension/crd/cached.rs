//! The CRD controller's record of one CRD.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};

use kube_api_kinds::crd::conditions;
use kube_api_kinds::crd::definition::is_condition_true;
use kube_api_kinds::crd::names::UsedCrdNames;
use kube_api_kinds::custom_resource::crd_kinds::{CrdKinds, build_kinds, kinds_fingerprint};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{is_deleting, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::{Level, nesting};
use kube_api_storage::cache::CacheEntry;
use serde_json::Value;

/// A CRD without its large schemas, and the kinds that it serves. Every pass visits every CRD, so whatever it
/// asks of an unchanged one is computed in advance.
#[derive(Debug)]
pub(super) struct CachedCrd {
    /// The watch cache entry that the CRD was parsed from.
    entry: Weak<CacheEntry>,
    pub(super) summary: Value,
    basis: Value,
    pub(super) rows: Arc<CrdKinds>,
    /// Hashes of the group with each requested or accepted name.
    name_hashes: Vec<u64>,
    /// Whether the status is outdated, or depends on the names of other CRDs.
    pub(super) is_pending: bool,
    pub(super) is_deleting: bool,
}

impl CachedCrd {
    /// Parses a CRD, and reuses the previously built kinds if their inputs are unchanged.
    pub(super) fn parse(level: Level, entry: &Arc<CacheEntry>, before: Option<&Self>) -> Result<Self> {
        let mut crd = nesting::parse(&entry.bytes()).map_err(Error::internal)?;
        let basis = kinds_fingerprint(&crd);
        let rows = match before {
            Some(before) if before.basis == basis => Arc::clone(&before.rows),
            _ if is_condition_true(&crd, "Established") => {
                Arc::new(build_kinds(level, &crd, super::conversion::webhook))
            }
            _ => Arc::default(),
        };
        if let Some(spec) = crd.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("versions");
        }
        let name_hashes = name_hashes(&crd);
        let is_pending = is_pending(&crd);
        let is_deleting = is_deleting(&crd);
        Ok(Self {
            entry: Arc::downgrade(entry),
            summary: crd,
            basis,
            rows,
            name_hashes,
            is_pending,
            is_deleting,
        })
    }

    pub(super) fn is_parsed_from(&self, entry: &Arc<CacheEntry>) -> bool {
        self.entry.as_ptr() == Arc::as_ptr(entry)
    }

    /// Whether both CRDs are in one group and may have a name in common.
    pub(super) fn may_conflict_with(&self, other: &Self) -> bool {
        self.name_hashes.iter().any(|hash| other.name_hashes.contains(hash))
            && self.summary.at("/spec/group") == other.summary.at("/spec/group")
    }
}

fn name_hashes(crd: &Value) -> Vec<u64> {
    let lists = ["/spec/names", "/status/acceptedNames"].map(|path| crd.at(path).and_then(Value::as_object));
    let fields = lists.into_iter().flatten().flatten().filter(|(field, _)| *field != "categories");
    let names =
        fields.flat_map(|(_, value)| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
    let hash = |name: &str| {
        let mut hasher = DefaultHasher::new();
        (text(crd, "/spec/group"), name).hash(&mut hasher);
        hasher.finish()
    };
    let mut hashes: Vec<u64> = names.filter_map(Value::as_str).map(hash).collect();
    hashes.sort_unstable();
    hashes.dedup();
    hashes
}

/// A status that is right if no other CRD exists has all requested names, which no other CRD can take away.
fn is_pending(crd: &Value) -> bool {
    conditions::needs_status_update(crd) && {
        let mut alone = crd.clone();
        conditions::reconcile_status(&mut alone, &UsedCrdNames::default(), "");
        alone["status"] != crd["status"]
    }
}
