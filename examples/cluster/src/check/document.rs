//! Splits a file into YAML or JSON documents, and decodes them.
//!
//! Like kubectl, this splits before it parses, so that one malformed document does not hide the others.

use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use kube_api_schema::decode::{MediaType, decode};
use kube_api_values::yaml::{self, AliasBudget};
use serde::de::IgnoredAny;
use serde_json::Value;

use super::outline::Outline;

/// One document of a file.
#[derive(Debug)]
pub(super) struct Document {
    pub(super) file: Arc<str>,
    /// The number of lines in the file before this document.
    pub(super) line_offset: usize,
    text: String,
    media_type: MediaType,
    /// The outline is built on demand, since most documents have no finding.
    outline: OnceLock<Outline>,
}

/// The contents of a document.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The document's value. There is none if the document has only comments.
    pub(super) values: Vec<Value>,
    /// The paths of the keys that are set more than once.
    pub(super) duplicates: Vec<String>,
}

/// The reason why text cannot be decoded. It becomes a finding.
#[derive(Debug)]
pub(super) struct SyntaxError {
    /// The one-based line, counted from the start of the text.
    pub(super) line: usize,
    /// The message, which may quote the input.
    pub(super) cause: String,
}

impl Document {
    /// Splits the text of a file into its documents.
    pub(super) fn split(file: &Arc<str>, text: &str) -> Vec<Self> {
        let mut parts = Vec::new();
        for part in split_yaml(text) {
            match split_json(part) {
                Some(values) => parts.extend(values.into_iter().map(|value| (value, MediaType::Json))),
                None => parts.push((part, MediaType::Yaml)),
            }
        }

        let mut documents = Vec::new();
        let mut line_offset = 0;
        for (part, media_type) in parts {
            documents.push(Self {
                file: Arc::clone(file),
                line_offset,
                text: part.to_owned(),
                media_type,
                outline: OnceLock::new(),
            });
            line_offset += part.matches('\n').count();
        }
        documents
    }

    /// Decodes the document, and charges its YAML aliases to the budget.
    pub(super) fn decode(&self, aliases: &mut AliasBudget) -> Result<Contents, SyntaxError> {
        if self.media_type == MediaType::Json {
            let mut decoded = decode(self.text.as_bytes(), MediaType::Json).map_err(SyntaxError::new)?;
            normalize_numbers(&mut decoded.value);
            return Ok(Contents { values: vec![decoded.value], duplicates: decoded.duplicates });
        }

        self.decode_yaml(aliases)
            .map_err(|error| self.find_paste_artifact().unwrap_or_else(|| SyntaxError::new(error)))
    }

    /// Returns the line in the file of a field, or of its closest ancestor.
    pub(super) fn line(&self, path: &str) -> usize {
        let outline = self.outline.get_or_init(|| Outline::parse(&self.text));
        self.line_offset + outline.line(path)
    }

    fn decode_yaml(&self, aliases: &mut AliasBudget) -> Result<Contents, yaml::Error> {
        let mut contents = Contents::default();
        for document in yaml::Document::all_within(&self.text, aliases)? {
            contents.values.push(document.decode()?);

            // The YAML parser reports only the first duplicate key, but the server's decoder has the paths of all.
            // If that decoder fails, only warnings are lost.
            if document.strict().is_err() {
                let decoded = decode(self.text.as_bytes(), MediaType::Yaml);
                contents.duplicates = decoded.map(|decoded| decoded.duplicates).unwrap_or_default();
            }
        }
        Ok(contents)
    }

    /// Explains a syntax error by the traces of copying from a web page, which the parser's message does not name.
    fn find_paste_artifact(&self) -> Option<SyntaxError> {
        for (index, line) in self.text.lines().enumerate() {
            let cause = if line.starts_with("```") {
                "a Markdown code fence: remove the line"
            } else if line.starts_with("//") {
                "neither JSON nor YAML has // comments"
            } else if line.trim_start_matches(' ').starts_with('\u{a0}') || line.contains(":\u{a0}") {
                "a no-break space (U+00A0): replace it by a space"
            } else {
                continue;
            };
            return Some(SyntaxError { line: index + 1, cause: cause.to_owned() });
        }
        None
    }
}

impl SyntaxError {
    /// Converts the error of a decoder. The decoders give a position only as the prefix `line N: ` of their message.
    pub(super) fn new(error: impl Display) -> Self {
        let message = error.to_string();
        if let Some(rest) = message.strip_prefix("line ")
            && let Some((number, cause)) = rest.split_once(": ")
            && let Ok(line) = number.parse()
        {
            return Self { line, cause: cause.to_owned() };
        }
        Self { line: 1, cause: message }
    }
}

/// Turns `80.0` into `80`, as kubectl does by decoding and encoding it, and as the YAML parser does.
fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => {
            for item in items {
                normalize_numbers(item);
            }
        }
        Value::Object(fields) => {
            for field in fields.values_mut() {
                normalize_numbers(field);
            }
        }
        Value::Number(number) if number.is_f64() => {
            // Rust prints a whole float without a fraction, so only that parses as an integer.
            if let Some(float) = number.as_f64()
                && let Ok(whole) = float.to_string().parse::<i64>()
            {
                *number = whole.into();
            }
        }
        _ => {}
    }
}

/// Splits before each `---` and after each `...`. A directive such as `%YAML` stays with its document.
fn split_yaml(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut end = 0;
    let mut has_directive = false;
    let mut has_ended = false;

    for line in text.split_inclusive('\n') {
        let is_start = is_marker(line, "---");
        if has_ended || (is_start && !has_directive) {
            parts.push(&text[start..end]);
            start = end;
        }

        // A directive comes before the `---` of its own document.
        has_directive = line.starts_with('%') || (has_directive && !is_start);
        has_ended = is_marker(line, "...");
        end += line.len();
    }

    parts.push(&text[start..]);
    parts
}

/// Returns whether a line starts with `marker` as a word of its own.
fn is_marker(line: &str, marker: &str) -> bool {
    line.strip_prefix(marker).is_some_and(|rest| rest.chars().next().is_none_or(|c| c.is_ascii_whitespace()))
}

/// Splits JSON objects that follow each other, as `jq` prints them. Returns `None` for any other text.
fn split_json(text: &str) -> Option<Vec<&str>> {
    if !text.trim_start().starts_with('{') {
        return None;
    }

    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let mut parts = Vec::new();
    let mut start = 0;
    while let Some(value) = values.next() {
        // A YAML mapping in flow style starts with a brace too.
        if value.is_err() {
            return None;
        }

        // The whitespace after a value belongs to it, so that the next document starts at its own first line.
        let rest = text[values.byte_offset()..].trim_ascii_start();
        let end = text.len() - rest.len();
        parts.push(&text[start..end]);
        start = end;
    }
    Some(parts)
}
