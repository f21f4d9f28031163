//! The input of a check: the objects of its files, each with its position.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kube_api_values::yaml::AliasBudget;
use kube_shared_base::memory_limit;
use serde_json::Value;

use super::document::{Document, SyntaxError};
use super::files::{self, with_path};
use super::verdict::Message;
use super::{Finding, Severity, object, redact};

/// The limit for all files together, in bytes. Their objects take about ten times as much memory.
const MAX_INPUT_BYTES: u64 = 256 << 20;

/// Objects from YAML or JSON files, each with its file and its lines.
///
/// A file is UTF-8 or UTF-16, and holds any number of objects and Lists. What cannot be parsed becomes an error in the
/// [`Report`](super::Report). So does a document whose YAML aliases add too much to those of the earlier ones.
#[derive(Debug, Default)]
pub struct Manifests {
    pub(super) objects: Vec<Manifest>,
    /// The findings of parsing.
    pub(super) findings: Vec<Finding>,
    aliases: AliasBudget,
    /// The total size of the files that have been read.
    read_bytes: u64,
}

/// An object and its origin.
#[derive(Debug)]
pub(super) struct Manifest {
    pub(super) object: Value,
    document: Arc<Document>,
    /// The object's path in the document, such as `items[2]`. Empty unless the document is a List.
    path: String,
}

impl Manifests {
    /// Adds a file, the YAML and JSON files below a directory except hidden ones, or standard input for `-`.
    ///
    /// # Errors
    /// Fails if a file cannot be read, a directory has no such file, or the files of all calls exceed 256 MiB or a
    /// quarter of the machine's memory. The message has the path.
    pub fn read(&mut self, path: impl AsRef<Path>) -> io::Result<()> {
        self.read_within(path.as_ref(), MAX_INPUT_BYTES.min(memory_limit() / 4))
    }

    pub(super) fn read_within(&mut self, path: &Path, limit: u64) -> io::Result<()> {
        for file in files::find(path).map_err(|error| with_path(path, &error))? {
            let contents = files::contents(&file, limit).map_err(|error| with_path(&file, &error))?;

            self.read_bytes += contents.len() as u64;
            if self.read_bytes > limit {
                let cause = format!("the files together are larger than the limit of {} MiB", limit >> 20);
                return Err(with_path(&file, &io::Error::new(io::ErrorKind::FileTooLarge, cause)));
            }

            let name =
                if file == Path::new(files::STDIN) { "<stdin>".into() } else { file.to_string_lossy() };
            self.add(&name, contents);
        }
        Ok(())
    }

    /// Adds the contents of a file. `file` is its name in findings.
    pub fn add(&mut self, file: &str, contents: impl Into<Vec<u8>>) {
        let mut text = match kube_shared_base::text::decode(contents) {
            Ok(text) => text,
            Err(error) => {
                self.findings.push(syntax_finding(file, 0, &SyntaxError::new(error)));
                return;
            }
        };

        // Documents are split and lines are counted at `\n`, but YAML also allows lines that end with `\r` alone.
        if !text.contains('\n') {
            text = text.replace('\r', "\n");
        }

        for document in Document::split(&file.into(), &text) {
            self.add_document(&Arc::new(document));
        }
    }

    /// Returns whether nothing but comments and empty documents has been added.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.findings.is_empty()
    }

    fn add_document(&mut self, document: &Arc<Document>) {
        let contents = match document.decode(&mut self.aliases) {
            Ok(contents) => contents,
            Err(error) => {
                self.findings.push(syntax_finding(&document.file, document.line_offset, &error));
                return;
            }
        };

        for object in contents.values {
            let manifest = Manifest { object, document: Arc::clone(document), path: String::new() };

            // kubectl drops the earlier value before the server can object, so a duplicate is no error.
            for path in &contents.duplicates {
                let text = "duplicate field: the last value is used";
                let message = Message::new(Severity::Warning, redact::field(path), text);
                self.findings.push(manifest.finding(message));
            }
            self.add_value(manifest);
        }
    }

    /// Adds an object, or each item of a List.
    fn add_value(&mut self, mut manifest: Manifest) {
        if let Some(items) = take_items(&mut manifest.object) {
            for (index, object) in items.into_iter().enumerate() {
                let path = object::join(&manifest.path, &format!("items[{index}]"));
                self.add_value(Manifest { object, document: Arc::clone(&manifest.document), path });
            }
            return;
        }

        match type_error(&manifest.object) {
            Some(message) => self.findings.push(manifest.finding(message)),
            None => self.objects.push(manifest),
        }
    }
}

impl Manifest {
    /// Turns a message about this object into a finding, with the line of its field.
    pub(super) fn finding(&self, message: Message) -> Finding {
        let metadata = &self.object["metadata"];
        let name = metadata["name"].as_str().or(metadata["generateName"].as_str());

        Finding {
            severity: message.severity,
            file: self.document.file.to_string(),
            line: self.document.line(&object::join(&self.path, &message.field)),
            kind: object::kind(&self.object).to_owned(),
            namespace: object::namespace(&self.object, "").to_owned(),
            name: name.unwrap_or_default().to_owned(),
            field: message.field,
            message: message.text,
        }
    }

    /// Returns the object's `file:line`.
    pub(super) fn position(&self) -> String {
        format!("{}:{}", self.document.file, self.document.line(&self.path))
    }
}

/// Takes the items of a List, or returns `None` if the value is none.
fn take_items(list: &mut Value) -> Option<Vec<Value>> {
    let item_kind = object::kind(list).strip_suffix("List")?.to_owned();
    let mut items = match list.get_mut("items")? {
        Value::Array(items) => std::mem::take(items),
        Value::Null => Vec::new(),
        _ => return None,
    };

    // The API omits the type of the items in a typed list, such as a `ConfigMapList`.
    if !item_kind.is_empty() {
        for item in items.iter_mut().filter_map(Value::as_object_mut) {
            item.entry("kind").or_insert_with(|| item_kind.as_str().into());
            item.entry("apiVersion").or_insert_with(|| list["apiVersion"].clone());
        }
    }
    Some(items)
}

/// Returns the error for a value that has no `apiVersion` or no `kind`, without which no request can be made.
fn type_error(value: &Value) -> Option<Message> {
    if !value.is_object() {
        return Some(Message::new(Severity::Error, "", "expected an object with apiVersion and kind"));
    }

    for field in ["apiVersion", "kind"] {
        if value[field].as_str().is_none_or(str::is_empty) {
            return Some(Message::new(Severity::Error, field, "Required value"));
        }
    }
    None
}

/// Converts an error in the text that follows the first `line_offset` lines of a file.
fn syntax_finding(file: &str, line_offset: usize, error: &SyntaxError) -> Finding {
    Finding {
        severity: Severity::Error,
        file: file.to_owned(),
        line: line_offset + error.line,
        kind: String::new(),
        namespace: String::new(),
        name: String::new(),
        field: String::new(),
        message: redact::syntax_error(&error.cause),
    }
}
