//! What admission has to say besides yes and no, gathered while a request is answered.
//!
//! It belongs to the task that answers the request, so that no step and no verb has to hand it on. Where nobody gathers (the server's own
//! writes at its start) it is lost.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Map, Value};

/// Texts of one request that are kept, and bytes of all of them: what is more is left out.
const MAX_TEXTS: usize = 256;
const MAX_BYTES: usize = 256 * 1024;

tokio::task_local! {
    static NOTES: Arc<Mutex<Notes>>;
}

/// What admission steps want in the audit event of a request, by key. It is among the extensions of the answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditAnnotations(pub BTreeMap<String, String>);

/// What was gathered.
#[derive(Debug, Default)]
pub struct Notes {
    pub warnings: Vec<String>,
    pub annotations: AuditAnnotations,
    bytes: usize,
    round: Round,
    is_decided: bool,
    is_addressed: bool,
    /// What the options of the request say.
    options: Map<String, Value>,
}

/// What steps that may run again know of one write.
#[derive(Debug, Default)]
pub struct Round {
    /// Whether all steps run for the second time.
    pub is_second: bool,
    /// Whether one has changed the object so that others should see it.
    pub again: bool,
    /// Who was called and wants to be called again if the object changes afterwards.
    pub called: Vec<String>,
    /// Who is to be called again.
    pub due: Vec<String>,
    /// What the object was like after these steps.
    pub last: BTreeMap<&'static str, Value>,
    /// The namespace that a step has read.
    pub namespace: Option<Arc<Value>>,
}

impl Notes {
    pub fn is_empty(&self) -> bool {
        self.warnings.is_empty() && self.annotations.0.is_empty()
    }

    fn has_room(&mut self, texts: usize, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        texts < MAX_TEXTS && self.bytes <= MAX_BYTES
    }
}

/// Does some work and returns what was gathered meanwhile.
pub async fn gathered<F: Future>(work: F) -> (F::Output, Notes) {
    let notes = Arc::<Mutex<Notes>>::default();
    let output = NOTES.scope(Arc::clone(&notes), work).await;
    let notes = std::mem::take(&mut *notes.lock());
    (output, notes)
}

fn with<T: Default>(change: impl FnOnce(&mut Notes) -> T) -> T {
    NOTES.try_with(|notes| change(&mut notes.lock())).unwrap_or_default()
}

/// Warns whoever sent the request.
pub fn warn(text: String) {
    with(|notes| {
        if !notes.warnings.contains(&text) && notes.has_room(notes.warnings.len(), text.len()) {
            notes.warnings.push(text);
        }
    });
}

/// Adds to the audit event.
pub fn annotate(key: String, value: String) {
    with(|notes| {
        if notes.has_room(notes.annotations.0.len(), key.len() + value.len()) {
            notes.annotations.0.insert(key, value);
        }
    });
}

/// Keeps what the options of the request say, for webhooks and policies.
pub fn keep_options(options: impl IntoIterator<Item = (&'static str, Option<Value>)>) {
    let said = options.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    with(|notes| notes.options.extend(said));
}

/// The options of the request as an object of this kind.
pub fn options(kind: &str, is_dry: bool) -> Value {
    let mut options = Value::Object(with(|notes| notes.options.clone()));
    (options["kind"], options["apiVersion"]) = (kind.into(), "meta.k8s.io/v1".into());
    if is_dry {
        options["dryRun"] = ["All"].into();
    }
    options
}

/// Webhooks and policies have had their say about the request: the writes that carry it out are not shown to them.
pub fn decide() {
    with(|notes| notes.is_decided = true);
}

pub fn is_decided() -> bool {
    with(|notes| notes.is_decided)
}

/// Notes whether the URL names the object that is being created, as that of a PUT or an apply does.
pub fn set_addressed(is_addressed: bool) {
    with(|notes| notes.is_addressed = is_addressed);
}

pub fn is_addressed() -> bool {
    with(|notes| notes.is_addressed)
}

/// Looks at the rounds of the present write.
pub fn round<T: Default>(look: impl FnOnce(&mut Round) -> T) -> T {
    with(|notes| look(&mut notes.round))
}

impl Round {
    /// The object was changed by `step`: whoever was called before is to see it.
    pub fn changed(&mut self) {
        self.again = true;
        self.due.append(&mut self.called);
    }

    /// Whether to call somebody: in the second round only who asked for it, and only if the object has changed since.
    pub fn calls(&self, who: &str) -> bool {
        !self.is_second || self.due.iter().any(|due| due == who)
    }

    /// Looks at what other steps have made of the object since the first round.
    pub fn begin(&mut self, step: &'static str, object: &Value) {
        if self.is_second && self.last.get(step).is_some_and(|last| last != object) {
            self.due.append(&mut self.called);
        }
    }

    /// Keeps what a step has made of the object, if anybody is to be called again should others change it.
    pub fn end(&mut self, step: &'static str, object: &Value) {
        if !self.called.is_empty() {
            self.last.insert(step, object.clone());
        }
    }
}
