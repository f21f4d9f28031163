//! Upstream's storage encoding: protobuf for built-in kinds, and JSON in Go's field order for all others.
#![expect(missing_docs, reason = "internal")]

use std::collections::HashMap;

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::nesting;
use kube_api_schema::object::text;
use kube_api_schema::{object, protobuf};
use kube_store::{Compare, CompareTarget, Error, KeyRange, KeyValue, PutRequest, Result, Revision};
use parking_lot::Mutex;

use super::keys::{is_built_in, is_object_key};
use super::{StoreTranslation, crd};

/// Translates values to and from upstream's encoding, and rejects writes that would drop fields set by a
/// newer Kubernetes.
#[derive(Debug)]
pub struct UpstreamValueTranslation {
    level: Level,
    /// The keys of objects with an unknown field, each with the revision read and the name of the field.
    unknown_fields: Mutex<HashMap<Bytes, (Revision, String)>>,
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

/// Decodes an object from upstream's encoding into this server's storage form, and returns it with its first
/// unknown field. Returns `None` if the key does not hold an object.
pub(crate) fn decode(level: Level, kv: &KeyValue) -> Result<Option<(Bytes, Option<String>)>, String> {
    if kv.value.is_empty() || !is_object_key(&kv.key) {
        return Ok(None);
    }
    let (mut object, mut unknown) = match kv.value.first() {
        Some(b'{') => (nesting::parse(&kv.value).map_err(|error| error.to_string())?, None),
        _ => (
            protobuf::decode_as(&kv.value, ga_version)?,
            protobuf::unknown_field(level, &kv.value, ga_version),
        ),
    };
    crd::to_v1(&mut object);
    let version = text(&object, "/apiVersion");
    let name = text(&object, "/kind");
    let version = ga_version(version, name).to_owned();
    // An upstream cluster may hold kinds that the emulated Kubernetes version does not serve.
    match [level, Level::LATEST].into_iter().find_map(|level| Kinds::at(level).of_object(&version, name)) {
        Some(kind) => {
            object["apiVersion"] = version.into();
            if kv.value.starts_with(b"{") {
                unknown = protobuf::unknown_json_field(level, &object);
            }
            // Apply defaults on read, as upstream does: the object may predate a default.
            kind.default(&mut object);
            kind.schema.coerce(&mut object);
            kind.to_storage(&mut object);
        }
        None if is_built_in(&kv.key) => {
            return Err(format!("no kind {name:?} is registered for version {version:?}"));
        }
        None => {}
    }
    Ok(Some((object::encode(&object).map_err(|error| error.to_string())?, unknown)))
}

impl StoreTranslation for UpstreamValueTranslation {
    /// Leaves undecodable values unchanged, so that the watch cache reports and skips them.
    fn read(&self, kv: &mut KeyValue) {
        let decoded = decode(self.level, kv).ok().flatten();
        let revision = kv.mod_revision;
        let (value, unknown) = decoded.unwrap_or((kv.value.clone(), None));
        let mut unknown_fields = self.unknown_fields.lock();
        if unknown_fields.get(&kv.key).is_none_or(|(cached_revision, _)| *cached_revision < revision) {
            match unknown {
                Some(field) => unknown_fields.insert(kv.key.clone(), (revision, field)),
                None => unknown_fields.remove(&kv.key),
            };
        }
        kv.value = value;
    }

    fn write(&self, put: &mut PutRequest, compares: &[Compare]) -> Result<()> {
        let replaces = |revision| {
            let is_same_key = |it: &Compare| matches!(&it.range, KeyRange::Key(key) if *key == put.key);
            compares.iter().any(|it| is_same_key(it) && it.target == CompareTarget::ModRevision(revision))
        };
        if let Some((_, field)) =
            self.unknown_fields.lock().get(&put.key).filter(|(revision, _)| replaces(*revision))
        {
            let what = format!(
                "a newer Kubernetes has set {field}, which this server would drop; write this object through that one"
            );
            return Err(Error::Corrupt { what });
        }
        let object = is_built_in(&put.key).then(|| nesting::parse(&put.value).ok()).flatten();
        // A kind without a protobuf message stays JSON, which upstream also reads.
        if let Some(message) = object.as_ref().and_then(protobuf::encode) {
            put.value = message.into();
        }
        Ok(())
    }
}
