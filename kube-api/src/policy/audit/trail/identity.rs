//! The identity of the object in a request body.

use std::sync::{Arc, OnceLock};

use kube_api_schema::object::meta;
use serde_json::Value;

use crate::policy::audit::ObjectReference;

/// A request extension through which the handler of a create or update tells the audit event which object it has
/// decoded, so that the body is decoded only once. Clones share the identity, so it outlives a cancelled handler.
#[derive(Debug, Clone, Default)]
pub(crate) struct SubmittedIdentity(Arc<OnceLock<[String; 4]>>);

impl SubmittedIdentity {
    /// Records the identity of `object`, unless one has been recorded.
    pub(crate) fn record(&self, object: &Value) {
        self.0.get_or_init(|| {
            ["name", "namespace", "uid", "resourceVersion"].map(|key| meta(object, key).to_owned())
        });
    }

    /// Fills in the fields that the URL has left empty.
    pub(super) fn fill(&self, target: &mut ObjectReference) {
        let ObjectReference { name, namespace, uid, resource_version, .. } = target;
        let fields = [name, namespace, uid, resource_version];
        for (field, given) in fields.into_iter().zip(self.0.get().into_iter().flatten()) {
            if field.is_empty() {
                field.clone_from(given);
            }
        }
    }
}
