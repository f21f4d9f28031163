//! Per-request admission state: warnings, audit annotations, request options and reinvocation tracking.
//!
//! The state is task-local, so admission plugins and handlers need not pass it around. Outside a request
//! (such as for the server's own writes at startup), anything recorded is discarded.
#![expect(missing_docs, reason = "internal")]

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Map, Value};

/// Per-request limits on the number of warnings or annotations, and on their total size in bytes. Any excess
/// is dropped.
const MAX_ENTRIES: usize = 256;
const MAX_BYTES: usize = 256 * 1024;

tokio::task_local! {
    static ADMISSION_CONTEXT: Arc<Mutex<AdmissionContext>>;
}

/// Annotations that admission plugins add to a request's audit event. Carried in the response's extensions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditAnnotations(pub BTreeMap<String, String>);

/// The state that admission accumulates during one request.
#[derive(Debug, Default)]
pub struct AdmissionContext {
    pub warnings: Vec<String>,
    pub annotations: AuditAnnotations,
    /// The unknown and duplicate fields of the body, which often explain why a write fails.
    pub decoding_warnings: Vec<String>,
    bytes: usize,
    reinvocation: ReinvocationContext,
    is_admitted: bool,
    has_name_in_url: bool,
    /// The request's options (such as `CreateOptions`), as JSON fields.
    options: Map<String, Value>,
}

/// Tracks the reinvocation of mutating admission plugins during one write.
#[derive(Debug, Default)]
pub struct ReinvocationContext {
    /// Whether this is the second (reinvocation) pass of the admission chain.
    pub is_reinvocation: bool,
    /// Whether a plugin mutated the object, so that a second pass is needed.
    pub should_reinvoke: bool,
    /// Webhooks and policies that have run and want reinvocation if the object is mutated later.
    pub previously_invoked: Vec<String>,
    /// Webhooks and policies that must be reinvoked.
    pub to_reinvoke: Vec<String>,
    /// The object as each admission plugin left it, by plugin name.
    pub last_output: BTreeMap<&'static str, Value>,
    /// The Namespace object, if an admission plugin has already read it.
    pub namespace: Option<Arc<Value>>,
}

impl AdmissionContext {
    pub fn is_empty(&self) -> bool {
        self.warnings.is_empty() && self.decoding_warnings.is_empty() && self.annotations.0.is_empty()
    }

    fn has_room(&mut self, texts: usize, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        texts < MAX_ENTRIES && self.bytes <= MAX_BYTES
    }
}

/// Runs `work` with a fresh [`AdmissionContext`], and returns its output together with that context.
pub async fn collect_during<F: Future>(work: F) -> (F::Output, AdmissionContext) {
    let context = Arc::<Mutex<AdmissionContext>>::default();
    let output = ADMISSION_CONTEXT.scope(Arc::clone(&context), work).await;
    let context = std::mem::take(&mut *context.lock());
    (output, context)
}

fn with_context<T: Default>(change: impl FnOnce(&mut AdmissionContext) -> T) -> T {
    ADMISSION_CONTEXT.try_with(|context| change(&mut context.lock())).unwrap_or_default()
}

/// Adds a warning to the response to the current request.
pub fn warn(text: String) {
    with_context(|context| {
        if !context.warnings.contains(&text) && context.has_room(context.warnings.len(), text.len()) {
            context.warnings.push(text);
        }
    });
}

/// Keeps the warnings about the request's body for an error response. A successful write returns them itself.
pub fn set_decoding_warnings(warnings: &[String]) {
    if !warnings.is_empty() {
        with_context(|context| warnings.clone_into(&mut context.decoding_warnings));
    }
}

/// Adds an annotation to the current request's audit event.
pub fn annotate(key: String, value: String) {
    with_context(|context| {
        if context.has_room(context.annotations.0.len(), key.len() + value.len()) {
            context.annotations.0.insert(key, value);
        }
    });
}

/// The prefix of the audit annotations that hold the patches of mutating webhooks.
pub const PATCH_ANNOTATION_PREFIX: &str = "patch.webhook.admission.k8s.io/";

/// Adds the audit annotation for the patch of the webhook at `index`. Patches have their own byte limit, so that a
/// large one does not displace warnings and other annotations.
pub fn annotate_patch(index: usize, value: String) {
    let round = with_reinvocation(|round| u8::from(round.is_reinvocation));
    with_context(|context| {
        let annotations = &mut context.annotations.0;
        let bytes = value.len() + annotations.values().map(String::len).sum::<usize>();
        if annotations.len() < MAX_ENTRIES / 2 && bytes <= MAX_BYTES {
            annotations.insert(format!("{PATCH_ANNOTATION_PREFIX}round_{round}_index_{index}"), value);
        }
    });
}

/// Adds an item to an audit annotation that holds a JSON array, unless the array has it already.
pub fn annotate_item(key: &str, item: Value) {
    with_context(|context| {
        let earlier = context.annotations.0.get(key).and_then(|text| serde_json::from_str(text).ok());
        let mut items: Vec<Value> = earlier.unwrap_or_default();
        if !items.contains(&item) && context.has_room(items.len(), item.to_string().len()) {
            items.push(item);
            context.annotations.0.insert(key.to_owned(), Value::Array(items).to_string());
        }
    });
}

/// Records the request's options, for webhooks and admission policies.
pub fn set_options(options: impl IntoIterator<Item = (&'static str, Option<Value>)>) {
    let present = options.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    with_context(|context| context.options.extend(present));
}

/// Returns the request's options as an object of the given kind, such as `CreateOptions`.
pub fn options(kind: &str, is_dry_run: bool) -> Value {
    let mut options = Value::Object(with_context(|context| context.options.clone()));
    options["kind"] = kind.into();
    options["apiVersion"] = "meta.k8s.io/v1".into();
    if is_dry_run {
        options["dryRun"] = ["All"].into();
    }
    options
}

/// Marks the request as admitted by webhooks and policies, so that they are skipped for the internal writes
/// that execute the request.
pub fn mark_admitted() {
    with_context(|context| context.is_admitted = true);
}

pub fn is_admitted() -> bool {
    with_context(|context| context.is_admitted)
}

/// Records whether the URL names the object that is being created, as for a PUT or a server-side apply.
pub fn set_name_in_url(has_name_in_url: bool) {
    with_context(|context| context.has_name_in_url = has_name_in_url);
}

pub fn has_name_in_url() -> bool {
    with_context(|context| context.has_name_in_url)
}

/// Runs a closure on the reinvocation state of the current write.
pub fn with_reinvocation<T: Default>(f: impl FnOnce(&mut ReinvocationContext) -> T) -> T {
    with_context(|context| f(&mut context.reinvocation))
}

impl ReinvocationContext {
    /// Records a mutation of the object, which marks all previously invoked webhooks and policies for reinvocation.
    pub fn record_mutation(&mut self) {
        self.should_reinvoke = true;
        self.to_reinvoke.append(&mut self.previously_invoked);
    }

    /// Returns whether to invoke a webhook or policy. In the second pass, only those marked for reinvocation run.
    pub fn should_invoke(&self, name: &str) -> bool {
        !self.is_reinvocation || self.to_reinvoke.iter().any(|due| due == name)
    }

    /// Called before an admission plugin runs. In the reinvocation pass, marks the plugin's webhooks or
    /// policies for reinvocation if other plugins have changed the object since it last ran.
    pub fn begin(&mut self, plugin: &'static str, object: &Value) {
        if self.is_reinvocation && self.last_output.get(plugin).is_some_and(|last| last != object) {
            self.to_reinvoke.append(&mut self.previously_invoked);
        }
    }

    /// Called after a plugin has run. Saves the object for comparison, if any webhook or policy wants reinvocation.
    pub fn end(&mut self, plugin: &'static str, object: &Value) {
        if !self.previously_invoked.is_empty() {
            self.last_output.insert(plugin, object.clone());
        }
    }
}
