//! What a write made.

use bytes::Bytes;
use kube_api_schema::nesting;
use kube_api_schema::object;
use kube_store::Revision;
use serde_json::Value;

/// See the module.
#[derive(Debug)]
pub(crate) struct Written {
    /// The object as clients read it, or a `Status`.
    pub(crate) bytes: Bytes,
    /// 0 if nothing is stored.
    pub(crate) revision: Revision,
    pub(crate) created: bool,
    /// Whether an object that is to be deleted is still there.
    pub(crate) lingers: bool,
    pub(crate) warnings: Vec<String>,
}

impl Written {
    /// Of an object that is encoded without its version.
    pub(super) fn new(encoded: Bytes, revision: Revision) -> Self {
        let bytes = if revision == 0 { encoded } else { object::with_version(&encoded, revision) };
        Self { bytes, revision, created: false, lingers: false, warnings: Vec::new() }
    }

    /// Decodes it.
    pub(crate) fn object(&self) -> Value {
        nesting::parse(&self.bytes).unwrap_or_default()
    }

    /// Adds warnings that came up before those that are there.
    pub(super) fn warned(mut self, mut warnings: Vec<String>) -> Self {
        warnings.append(&mut self.warnings);
        Self { warnings, ..self }
    }
}
