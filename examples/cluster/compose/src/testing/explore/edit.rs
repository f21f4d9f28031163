//! Edits an object just before the operator updates it, and checks that the edit survives.

use http::StatusCode;
use kube_api::request::{RequestInfo, Verb};
use kube_store::{PutRequest, StoreExt};
use serde_json::Value;

use super::Symptom;
use super::proxy::Proxy;
use super::state::ObjectKey;
use super::trace::Write;
use crate::Failure;

const ANNOTATION: &str = "explore.kubernetes.io/edited";

impl Proxy {
    /// Whether a request writes back a copy of someone else's object. The operator may overwrite its own.
    pub(super) fn updates_foreign_object(&self, info: &RequestInfo, object: &ObjectKey, body: &[u8]) -> bool {
        info.verb == Verb::Update && info.subresource.is_empty() && has_uid(body) && !self.has_created(object)
    }

    fn has_created(&self, object: &ObjectKey) -> bool {
        let trace = self.recorder.trace();
        trace.writes().any(|(_, write)| write.status == StatusCode::CREATED && write.object == *object)
    }

    /// Adds the annotation directly in the store.
    pub(super) async fn annotate(&self, object: &ObjectKey) -> Result<(), Failure> {
        let Some(stored) = self.store.get(object.store_key()).await? else { return Ok(()) };
        let mut value: Value = serde_json::from_slice(&stored.value)?;
        value["metadata"]["annotations"][ANNOTATION] = "true".into();

        let put = PutRequest::new(stored.key, value.to_string());
        let _changed_either_way = self.store.put_if(put, stored.mod_revision).await?;
        Ok(())
    }

    /// Returns whether the object that an update is about to replace has the edit.
    pub(super) async fn is_annotated(&self, object: &ObjectKey) -> Result<bool, Failure> {
        let stored = self.store.get(object.store_key()).await?;
        Ok(stored.is_some_and(|stored| has_annotation(&stored.value)))
    }

    /// Fails the run if a successful update of an edited object has removed the edit.
    pub(super) fn ensure_edit_survives(&self, write: &Write, response: &[u8]) {
        if write.status.is_success() && !has_annotation(response) {
            let text =
                format!("{write}\nthe update removed an annotation that another client had just added");
            self.recorder.fail(Symptom::LostUpdate, &text);
        }
    }
}

/// Whether a request body has a UID, and so is a copy of an object that was read from the server.
fn has_uid(body: &[u8]) -> bool {
    serde_json::from_slice::<Value>(body).is_ok_and(|object| object["metadata"]["uid"].is_string())
}

fn has_annotation(object: &[u8]) -> bool {
    String::from_utf8_lossy(object).contains(ANNOTATION)
}
