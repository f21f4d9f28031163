//! Upstream's values: protobuf for built-in kinds, and JSON in Go's order for the rest.

use std::collections::HashMap;

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::nesting;
use kube_api_schema::object::text;
use kube_api_schema::{object, protobuf};
use kube_store::{Compare, CompareTarget, Error, KeyRange, KeyValue, PutRequest, Result, Revision};
use parking_lot::Mutex;

use super::keys::{is_built_in, is_object};
use super::{Translation, crd};

/// Translates values, and refuses the writes that would lose a newer Kubernetes' fields.
#[derive(Debug, Default)]
pub struct Values {
    level: Level,
    /// The objects that have such a field: at which revision, and which field.
    newer: Mutex<HashMap<Bytes, (Revision, String)>>,
}

impl Values {
    pub fn new(level: Level) -> Self {
        Self { level, newer: Mutex::default() }
    }
}

/// For a release after a kind became GA, upstream still stores its last beta, whose fields are the same.
fn alias<'v>(version: &'v str, kind: &str) -> &'v str {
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

/// An object as this server would have stored it, and the first field that it does not know. `None` if the key is not an object's.
pub(crate) fn decode(level: Level, found: &KeyValue) -> Result<Option<(Bytes, Option<String>)>, String> {
    if found.value.is_empty() || !is_object(&found.key) {
        return Ok(None);
    }
    let (mut object, mut unknown) = match found.value.first() {
        Some(b'{') => (nesting::parse(&found.value).map_err(|error| error.to_string())?, None),
        _ => (protobuf::decode_as(&found.value, alias)?, protobuf::unknown_field(level, &found.value, alias)),
    };
    crd::to_v1(&mut object);
    let (version, name) = (text(&object, "/apiVersion"), text(&object, "/kind"));
    let version = alias(version, name).to_owned();
    // A stock cluster may have kinds that its level here does not serve.
    match [level, Level::LATEST].into_iter().find_map(|level| Kinds::at(level).of_object(&version, name)) {
        Some(kind) => {
            object["apiVersion"] = version.into();
            if found.value.starts_with(b"{") {
                unknown = protobuf::unknown_key(level, &object);
            }
            // As upstream does when it reads: the object may be older than a default.
            kind.default(&mut object);
            kind.schema.mend(&mut object);
            kind.to_storage(&mut object);
        }
        None if is_built_in(&found.key) => {
            return Err(format!("no kind {name:?} is registered for version {version:?}"));
        }
        None => {}
    }
    Ok(Some((object::encode(&object).map_err(|error| error.to_string())?, unknown)))
}

impl Translation for Values {
    /// What cannot be decoded stays as it is, for the watch cache to name and skip.
    fn read(&self, found: &mut KeyValue) {
        let (decoded, revision) = (decode(self.level, found).ok().flatten(), found.mod_revision);
        let (value, unknown) = decoded.unwrap_or((found.value.clone(), None));
        let mut newer = self.newer.lock();
        if newer.get(&found.key).is_none_or(|(known, _)| *known < revision) {
            match unknown {
                Some(field) => newer.insert(found.key.clone(), (revision, field)),
                None => newer.remove(&found.key),
            };
        }
        found.value = value;
    }

    fn write(&self, put: &mut PutRequest, compares: &[Compare]) -> Result<()> {
        let replaces = |revision| {
            let is_it = |it: &Compare| matches!(&it.range, KeyRange::Key(key) if *key == put.key);
            compares.iter().any(|it| is_it(it) && it.target == CompareTarget::ModRevision(revision))
        };
        if let Some((_, field)) = self.newer.lock().get(&put.key).filter(|(revision, _)| replaces(*revision))
        {
            let what = format!(
                "a newer Kubernetes has set {field}, which this server would drop; write this object through that one"
            );
            return Err(Error::Corrupt { what });
        }
        let object = is_built_in(&put.key).then(|| nesting::parse(&put.value).ok()).flatten();
        // Upstream reads JSON too, should a kind have no message.
        if let Some(message) = object.as_ref().and_then(protobuf::encode) {
            put.value = message.into();
        }
        Ok(())
    }
}
