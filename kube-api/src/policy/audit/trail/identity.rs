//! The identity of the object in a request body.

use std::sync::{Arc, OnceLock};

use kube_api_schema::object::meta;
use serde_json::Value;

use crate::policy::audit::ObjectReference;

/// A request extension through which the handler of a create or update tells the audit event which object it has
/// decoded, so that the body is decoded only once. Clones share the identity, so it outlives a cancelled handler.
#[derive(Debug, Clone, Default)]
pub(crate) struct SubmittedIdentity(Arc<OnceLock<ObjectIdentity>>);

#[derive(Debug)]
struct ObjectIdentity {
    name: String,
    namespace: String,
    uid: String,
    resource_version: String,
}

impl SubmittedIdentity {
    /// Records the identity of `object`, unless one has been recorded.
    pub(crate) fn record(&self, object: &Value) {
        self.0.get_or_init(|| ObjectIdentity {
            name: meta(object, "name").to_owned(),
            namespace: meta(object, "namespace").to_owned(),
            uid: meta(object, "uid").to_owned(),
            resource_version: meta(object, "resourceVersion").to_owned(),
        });
    }

    /// Fills in the fields that the URL has left empty.
    pub(super) fn fill(&self, target: &mut ObjectReference) {
        let Some(identity) = self.0.get() else { return };
        fill_if_empty(&mut target.name, &identity.name);
        fill_if_empty(&mut target.namespace, &identity.namespace);
        fill_if_empty(&mut target.uid, &identity.uid);
        fill_if_empty(&mut target.resource_version, &identity.resource_version);
    }
}

fn fill_if_empty(field: &mut String, value: &str) {
    if field.is_empty() {
        field.push_str(value);
    }
}
