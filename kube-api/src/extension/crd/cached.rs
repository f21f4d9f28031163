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
    /// The CRD without `spec.versions`.
    pub(super) summary: Value,
    /// The fingerprint of the inputs that `kinds` was built from.
    fingerprint: Value,
    pub(super) kinds: Arc<CrdKinds>,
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
        let fingerprint = kinds_fingerprint(&crd);
        let kinds = match before {
            Some(before) if before.fingerprint == fingerprint => Arc::clone(&before.kinds),
            _ if is_condition_true(&crd, "Established") => {
                Arc::new(build_kinds(level, &crd, super::conversion::webhook))
            }
            _ => Arc::default(),
        };

        // The versions hold the schemas, which only the kinds need.
        if let Some(spec) = crd.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("versions");
        }

        Ok(Self {
            entry: Arc::downgrade(entry),
            fingerprint,
            kinds,
            name_hashes: name_hashes(&crd),
            is_pending: is_pending(&crd),
            is_deleting: is_deleting(&crd),
            summary: crd,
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
    let group = text(crd, "/spec/group");
    let mut hashes = Vec::new();
    for path in ["/spec/names", "/status/acceptedNames"] {
        let Some(Value::Object(fields)) = crd.at(path) else { continue };
        // Categories are meant to be shared, so they never conflict.
        for (_, value) in fields.iter().filter(|(field, _)| *field != "categories") {
            let names = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            hashes.extend(names.iter().filter_map(Value::as_str).map(|name| name_hash(group, name)));
        }
    }
    hashes.sort_unstable();
    hashes.dedup();
    hashes
}

fn name_hash(group: &str, name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (group, name).hash(&mut hasher);
    hasher.finish()
}

/// Whether a CRD's status may have to change.
fn is_pending(crd: &Value) -> bool {
    if !conditions::needs_status_update(crd) {
        return false;
    }

    // A status that would be right without any other CRD has all the requested names, and no other CRD can
    // take an accepted name away.
    let mut alone = crd.clone();
    conditions::reconcile_status(&mut alone, &UsedCrdNames::default(), "");
    alone["status"] != crd["status"]
}
