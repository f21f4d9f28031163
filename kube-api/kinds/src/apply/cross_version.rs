//! Shows an object in the API version of each of its field managers.
//!
//! Field ownership is computed synchronously, but a converter is asynchronous. So a computation that needs
//! one proceeds with the unconverted object and records the missing conversion; the caller then performs it
//! and repeats the computation.
#![expect(missing_docs, reason = "internal")]

use kube_api_schema::error::Result;
use kube_api_schema::object::{map_mut, text};
use parking_lot::Mutex;
use serde_json::Value;

use super::compare::FieldChanges;
use super::scope::ManagedFieldsScope;
use crate::kinds::{CowStr, Kind, Kinds};
use crate::lookup::Lookup;

/// The API versions of the kind that a request writes.
#[derive(Debug)]
pub struct ApiVersions<'v> {
    /// The kind in the request's version.
    pub kind: &'v Kind,
    pub served: &'v Kinds,
    /// The tracked fields in the request's version.
    pub scope: ManagedFieldsScope,
    pub conversions: &'v Conversions,
}

impl ApiVersions<'_> {
    /// Returns the tracked fields in an API version; `None` if that version no longer exists.
    pub(super) fn scope_in(&self, version: &str) -> Option<ManagedFieldsScope> {
        match self.kind.rules.crd_versions() {
            // As upstream, the fields that the write resets are exempt only in the request's version.
            Some(crd) => Some(ManagedFieldsScope::unrestricted(crd.get(version)?.apply_schema.clone())),
            None => Some(self.scope.for_version(self.served_kind(version)?)),
        }
    }

    /// Returns the JSON pointer to the desired replica count in an API version that can be scaled.
    pub(super) fn replicas_in(&self, version: &str) -> Option<CowStr> {
        match self.kind.rules.crd_versions() {
            Some(crd) => crd.get(version)?.replicas.clone(),
            None => Some(self.served_kind(version).unwrap_or(self.kind).scale.spec.clone()),
        }
    }

    /// Compares two objects in an API version; `None` if that version no longer exists.
    pub(super) fn changes_in(&self, version: &str, old: &Value, new: &Value) -> Option<FieldChanges> {
        let scope = self.scope_in(version)?;
        if old == new {
            return Some(FieldChanges::default());
        }

        let converted_old = self.convert(old.clone(), version);
        let converted_new = self.convert(new.clone(), version);

        // With a conversion missing, the objects may still be in the request's version. This result is
        // provisional, because the caller repeats the computation.
        if self.conversions.missing.lock().is_some() {
            return Some(self.scope.changes(old, new));
        }
        Some(scope.changes(&converted_old, &converted_new))
    }

    /// Converts an object without defaulting it, because a default would hide that a field was removed.
    pub(super) fn convert(&self, mut object: Value, version: &str) -> Value {
        let source = text(&object, "/apiVersion");
        if source == version {
            return object;
        }
        if self.kind.converter().is_some() {
            return self.conversions.get_or_request(object, version);
        }

        if self.kind.rules.crd_versions().is_some() {
            map_mut(&mut object).insert("apiVersion".to_owned(), version.into());
        } else if let (Some(source), Some(target)) = (self.served_kind(source), self.served_kind(version)) {
            source.to_storage(&mut object);
            target.from_storage(&mut object);
        }
        object
    }

    fn served_kind(&self, api_version: &str) -> Option<&Kind> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.served.find(group, version, &self.kind.plural).map(AsRef::as_ref)
    }
}

/// The calls to a converter for one write.
#[derive(Debug, Default)]
pub struct Conversions {
    done: Mutex<Vec<(ConversionRequest, Value)>>,
    /// Only the first missing conversion is kept, since the input of later ones may depend on it.
    missing: Mutex<Option<ConversionRequest>>,
}

#[derive(Debug, Clone, PartialEq)]
struct ConversionRequest {
    version: String,
    object: Value,
}

impl Conversions {
    /// Performs the missing conversion. Returns whether there was one, in which case the caller must
    /// recompute its result.
    pub async fn resolve(&self, kind: &Kind, lookup: &dyn Lookup) -> Result<bool> {
        let Some(request) = self.missing.lock().take() else { return Ok(false) };
        let Some(converter) = kind.converter() else { return Ok(false) };

        let converted = converter.convert_verbatim(request.object.clone(), &request.version, lookup).await?;
        self.done.lock().push((request, converted));
        Ok(true)
    }

    fn get_or_request(&self, object: Value, version: &str) -> Value {
        let request = ConversionRequest { version: version.to_owned(), object };
        if let Some((_, converted)) = self.done.lock().iter().find(|(done, _)| *done == request) {
            return converted.clone();
        }

        self.missing.lock().get_or_insert_with(|| request.clone());
        request.object
    }
}
