//! Upstream's storage encoding: protobuf for built-in kinds, and JSON in Go's field order for all others.
#![expect(missing_docs, reason = "internal")]

use std::collections::HashMap;

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::object::{self, text};
use kube_api_schema::{Level, nesting, protobuf};
use kube_store::{Compare, CompareTarget, Error, KeyRange, KeyValue, PutRequest, Result, Revision};
use parking_lot::Mutex;

use super::keys::{is_built_in, is_object_key};
use super::{StoreTranslation, crd};

/// Translates values to and from upstream's encoding, and rejects writes that would drop fields set by a
/// newer Kubernetes.
#[derive(Debug)]
pub struct UpstreamValueTranslation {
    level: Level,
    /// The objects that had an unknown field when they were last read, by key.
    unknown_fields: Mutex<HashMap<Bytes, UnknownField>>,
}

#[derive(Debug)]
struct UnknownField {
    /// The revision of the object that has the field.
    revision: Revision,
    name: String,
}

/// An object of an upstream cluster, in this server's storage form.
pub(crate) struct DecodedObject {
    value: Bytes,
    /// The first field that the emulated Kubernetes version does not have.
    unknown_field: Option<String>,
}

/// A value of an upstream cluster is not an object that this server can read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(transparent)]
    Encoding(Box<dyn std::error::Error + Send + Sync>),
    #[error("no kind {kind:?} is registered for version {version:?}")]
    UnknownKind { kind: String, version: String },
}

impl DecodeError {
    fn encoding(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Encoding(error.into())
    }
}

impl UpstreamValueTranslation {
    pub fn new(level: Level) -> Self {
        Self { level, unknown_fields: Mutex::default() }
    }
}

/// Maps a pre-GA API version to the GA version with the same fields. Upstream still stores the last beta for
/// one release after GA.
fn ga_version<'v>(version: &'v str, kind: &str) -> &'v str {
    match (version, kind) {
        ("resource.k8s.io/v1beta2", _) | ("resource.k8s.io/v1alpha3", "DeviceTaintRule") => {
            "resource.k8s.io/v1"
        }
        (
            "certificates.k8s.io/v1alpha1" | "certificates.k8s.io/v1beta1",
            "ClusterTrustBundle" | "PodCertificateRequest",
        ) => "certificates.k8s.io/v1",
        ("storagemigration.k8s.io/v1beta1", _) => "storagemigration.k8s.io/v1",
        ("storage.k8s.io/v1beta1", "VolumeAttributesClass") => "storage.k8s.io/v1",
        ("networking.k8s.io/v1beta1", "IPAddress" | "ServiceCIDR") => "networking.k8s.io/v1",
        _ => version,
    }
}

/// Decodes an object from upstream's encoding. Returns `None` if the key does not hold an object.
pub(crate) fn decode(level: Level, kv: &KeyValue) -> Result<Option<DecodedObject>, DecodeError> {
    if kv.value.is_empty() || !is_object_key(&kv.key) {
        return Ok(None);
    }

    let is_json = kv.value.starts_with(b"{");
    let mut unknown_field = None;
    let mut object;
    if is_json {
        object = nesting::parse(&kv.value).map_err(DecodeError::encoding)?;
    } else {
        object = protobuf::decode_as(&kv.value, ga_version).map_err(DecodeError::encoding)?;
        unknown_field = protobuf::unknown_field(level, &kv.value, ga_version);
    }
    crd::to_v1(&mut object);

    let name = text(&object, "/kind");
    let version = ga_version(text(&object, "/apiVersion"), name).to_owned();
    // An upstream cluster may hold kinds that the emulated Kubernetes version does not serve.
    let kind = Kinds::at(level)
        .of_object(&version, name)
        .or_else(|| Kinds::at(Level::LATEST).of_object(&version, name));
    if let Some(kind) = kind {
        object["apiVersion"] = version.into();
        if is_json {
            unknown_field = protobuf::unknown_json_field(level, &object);
        }
        // Apply defaults on read, as upstream does: the object may predate a default.
        kind.default(&mut object);
        kind.schema.coerce(&mut object);
        kind.to_storage(&mut object);
    } else if is_built_in(&kv.key) {
        return Err(DecodeError::UnknownKind { kind: name.to_owned(), version });
    }

    let value = object::encode(&object).map_err(DecodeError::encoding)?;
    Ok(Some(DecodedObject { value, unknown_field }))
}

impl StoreTranslation for UpstreamValueTranslation {
    /// Leaves undecodable values unchanged, so that the watch cache reports and skips them.
    fn read(&self, kv: &mut KeyValue) {
        let mut unknown_field = None;
        if let Ok(Some(decoded)) = decode(self.level, kv) {
            kv.value = decoded.value;
            unknown_field = decoded.unknown_field;
        }

        // Reads arrive in any order, and only the newest revision of an object can be written over.
        let revision = kv.mod_revision;
        let mut unknown_fields = self.unknown_fields.lock();
        if unknown_fields.get(&kv.key).is_some_and(|field| field.revision >= revision) {
            return;
        }
        match unknown_field {
            Some(name) => unknown_fields.insert(kv.key.clone(), UnknownField { revision, name }),
            None => unknown_fields.remove(&kv.key),
        };
    }

    fn write(&self, put: &mut PutRequest, compares: &[Compare]) -> Result<()> {
        if let Some(field) = self.unknown_fields.lock().get(&put.key)
            && requires_revision(compares, &put.key, field.revision)
        {
            let what = format!(
                "a newer Kubernetes has set {}, which this server would drop; write this object through that one",
                field.name
            );
            return Err(Error::Corrupt { what });
        }

        // A kind without a protobuf message stays JSON, which upstream also reads.
        if is_built_in(&put.key)
            && let Ok(object) = nesting::parse(&put.value)
            && let Some(message) = protobuf::encode(&object)
        {
            put.value = message.into();
        }
        Ok(())
    }
}

/// Whether a transaction succeeds only if `key` is still at `revision`.
fn requires_revision(compares: &[Compare], key: &Bytes, revision: Revision) -> bool {
    compares.iter().any(|compare| {
        matches!(&compare.range, KeyRange::Key(compared) if compared == key)
            && compare.target == CompareTarget::ModRevision(revision)
    })
}
