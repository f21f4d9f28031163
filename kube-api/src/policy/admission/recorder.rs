//! Collects the warnings and audit annotations of one request.
//!
//! They arise at any depth of a handler, and must reach the client and the audit log even if the request then fails.
//! So they are not returned with a result, but added to a [`Recorder`], which the server reads once the handler ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;

/// The prefix of the audit annotations that hold the patches of mutating webhooks.
pub(crate) const PATCH_ANNOTATION_PREFIX: &str = "patch.webhook.admission.k8s.io/";

/// The maximum number of warnings, and of annotations, in one request. Any more are dropped.
const MAX_ENTRIES: usize = 256;
/// The number of annotations from which patches are dropped, which leaves room for the other annotations.
const MAX_ENTRIES_FOR_PATCH: usize = MAX_ENTRIES / 2;
/// The maximum total size of a request's warnings and annotations.
const MAX_BYTES: usize = 256 * 1024;

/// A handle that adds warnings and audit annotations to a request. Its clones add to the same request, from any task.
///
/// The default recorder belongs to no request, and discards everything. The server's own writes use it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recorder(Option<Arc<Mutex<Notes>>>);

/// The warnings and audit annotations that a request has collected.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// The warnings for the client, in the order of their first occurrence.
    pub(crate) warnings: Vec<String>,
    /// The unknown and duplicate fields of the body, which often explain why a write fails.
    pub(crate) decoding_warnings: Vec<String>,
    pub(crate) annotations: AuditAnnotations,
    /// The size that counts against [`MAX_BYTES`], including that of dropped entries.
    bytes: usize,
}

/// Annotations for a request's audit event. They reach the audit filter in the response's extensions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditAnnotations(pub BTreeMap<String, String>);

impl Recorder {
    /// Creates the recorder of a client's request.
    pub(crate) fn for_request() -> Self {
        Self(Some(Arc::default()))
    }

    /// Adds a warning to the response, unless it has the same one already.
    pub(crate) fn warn(&self, text: String) {
        let Some(notes) = &self.0 else { return };
        let mut notes = notes.lock();
        if notes.warnings.contains(&text) {
            return;
        }

        let is_within_size = notes.charge(text.len());
        if is_within_size && notes.warnings.len() < MAX_ENTRIES {
            notes.warnings.push(text);
        }
    }

    /// Keeps the warnings about the request's body for an error response. A successful write returns them itself.
    pub(crate) fn set_decoding_warnings(&self, warnings: &[String]) {
        if let Some(notes) = &self.0
            && !warnings.is_empty()
        {
            warnings.clone_into(&mut notes.lock().decoding_warnings);
        }
    }

    /// Adds an annotation to the audit event, or replaces the one with this key.
    pub(crate) fn annotate(&self, key: String, value: String) {
        let Some(notes) = &self.0 else { return };
        let mut notes = notes.lock();

        let is_within_size = notes.charge(key.len() + value.len());
        if is_within_size && notes.annotations.0.len() < MAX_ENTRIES {
            notes.annotations.0.insert(key, value);
        }
    }

    /// Adds the audit annotation for the patch of the webhook at `index`. Patches have their own limits, so that a
    /// large one does not displace warnings and other annotations.
    pub(super) fn annotate_patch(&self, round: u8, index: usize, value: String) {
        let Some(notes) = &self.0 else { return };
        let mut notes = notes.lock();
        let annotations = &mut notes.annotations.0;

        let bytes = value.len() + annotations.values().map(String::len).sum::<usize>();
        if annotations.len() < MAX_ENTRIES_FOR_PATCH && bytes <= MAX_BYTES {
            annotations.insert(format!("{PATCH_ANNOTATION_PREFIX}round_{round}_index_{index}"), value);
        }
    }

    /// Adds an item to an audit annotation that holds a JSON array, unless the array has it already.
    pub(super) fn annotate_item(&self, key: &str, item: Value) {
        let Some(notes) = &self.0 else { return };
        let mut notes = notes.lock();

        // Anything but an array under this key is replaced.
        let earlier = notes.annotations.0.get(key).and_then(|text| serde_json::from_str(text).ok());
        let mut items: Vec<Value> = earlier.unwrap_or_default();
        if items.contains(&item) {
            return;
        }

        let is_within_size = notes.charge(item.to_string().len());
        if is_within_size && items.len() < MAX_ENTRIES {
            items.push(item);
            notes.annotations.0.insert(key.to_owned(), Value::Array(items).to_string());
        }
    }

    /// Removes and returns everything that has been recorded.
    pub(crate) fn take(&self) -> Notes {
        match &self.0 {
            Some(notes) => std::mem::take(&mut *notes.lock()),
            None => Notes::default(),
        }
    }
}

impl Notes {
    pub(crate) fn is_empty(&self) -> bool {
        self.warnings.is_empty() && self.decoding_warnings.is_empty() && self.annotations.0.is_empty()
    }

    /// Adds the size of a new entry to the request's total, and returns whether that is still within [`MAX_BYTES`].
    fn charge(&mut self, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        self.bytes <= MAX_BYTES
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn warnings_keep_their_order_without_duplicates() {
        let recorder = Recorder::for_request();
        for text in ["b", "a", "b"] {
            recorder.warn(text.to_owned());
        }
        assert_eq!(recorder.take().warnings, ["b", "a"]);
    }

    #[test]
    fn warnings_beyond_the_limits_are_dropped() {
        let recorder = Recorder::for_request();
        for number in 0..=MAX_ENTRIES {
            recorder.warn(number.to_string());
        }
        assert_eq!(recorder.take().warnings.len(), MAX_ENTRIES);

        let recorder = Recorder::for_request();
        recorder.annotate("key".to_owned(), "x".repeat(MAX_BYTES / 2));
        recorder.warn("x".repeat(MAX_BYTES / 2));
        assert!(recorder.take().warnings.is_empty());
    }

    #[test]
    fn audit_annotation_lists_each_failure_once() {
        let recorder = Recorder::for_request();
        for name in ["a", "b", "a"] {
            recorder.annotate_item("key", json!(name));
        }
        assert_eq!(recorder.take().annotations.0["key"], r#"["a","b"]"#);
    }
}
