//! The result of a write.

use bytes::Bytes;
use kube_api_schema::nesting;
use kube_api_schema::versioned_object::VersionedObject;
use kube_store::Revision;
use serde_json::Value;

/// The response body, revision and warnings of a completed write.
#[derive(Debug)]
pub(crate) struct WriteResult {
    /// The encoded object as clients see it, or a `Status`.
    pub(crate) bytes: Bytes,
    /// The object's resourceVersion. `None` for a `Status`, and for the dry run of a create.
    pub(crate) revision: Option<Revision>,
    /// Whether the write created the object.
    pub(crate) created: bool,
    /// Whether the object still exists after a delete request.
    pub(crate) is_terminating: bool,
    pub(crate) warnings: Vec<String>,
}

impl WriteResult {
    /// Creates a result from an object that is encoded without its resourceVersion, and adds `revision` as that.
    pub(super) fn new(encoded: Bytes, revision: Revision) -> Self {
        let bytes = VersionedObject::new(encoded, revision).line();
        Self { revision: Some(revision), ..Self::unversioned(bytes) }
    }

    /// Creates a result whose body has no resourceVersion: a `Status`, or an object that was never stored.
    pub(super) fn unversioned(bytes: Bytes) -> Self {
        Self { bytes, revision: None, created: false, is_terminating: false, warnings: Vec::new() }
    }

    /// Decodes the response body.
    pub(crate) fn object(&self) -> Value {
        // The server has encoded these bytes itself, so they are valid JSON.
        nesting::parse(&self.bytes).unwrap_or_default()
    }

    /// Prepends warnings from earlier steps.
    pub(super) fn with_warnings(mut self, mut warnings: Vec<String>) -> Self {
        warnings.append(&mut self.warnings);
        Self { warnings, ..self }
    }
}
