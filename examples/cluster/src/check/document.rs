//! Splits a file into YAML or JSON documents, and decodes them.
//!
//! Like kubectl, this splits before it parses, so that one malformed document does not hide the others.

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
    /// Built on demand, since most documents have no finding.
    outline: OnceLock<Outline>,
}

/// The contents of a document.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// No value, if the document has only comments.
    pub(super) values: Vec<Value>,
    /// The paths of the keys that are set more than once.
    pub(super) duplicates: Vec<String>,
}

impl Document {
    pub(super) fn split(file: &Arc<str>, text: &str) -> Vec<Self> {
        let mut line_offset = 0;
        let parts = split_yaml(text).into_iter().flat_map(|part| match split_json(part) {
            Some(values) => values.into_iter().map(|value| (value, MediaType::Json)).collect(),
            None => vec![(part, MediaType::Yaml)],
        });

        let documents = parts.map(|(part, media_type)| {
            let text = part.to_owned();
            let document =
                Self { file: file.clone(), line_offset, text, media_type, outline: OnceLock::new() };
            line_offset += part.matches('\n').count();
            document
        });
        documents.collect()
    }

    /// Decodes the document. An error may start with `line N: `, which counts from the start of the document.
    pub(super) fn decode(&self, aliases: &mut AliasBudget) -> Result<Contents, String> {
        if self.media_type == MediaType::Json {
            let mut decoded =
                decode(self.text.as_bytes(), MediaType::Json).map_err(|error| error.to_string())?;
            normalize_numbers(&mut decoded.value);
            return Ok(Contents { values: vec![decoded.value], duplicates: decoded.duplicates });
        }
        self.decode_yaml(aliases).map_err(|error| self.likely_cause().unwrap_or_else(|| error.to_string()))
    }

    /// Returns the line in the file of a field, or of its closest ancestor.
    pub(super) fn line(&self, path: &str) -> usize {
        self.line_offset + self.outline.get_or_init(|| Outline::parse(&self.text)).line(path)
    }

    /// Explains a syntax error by the traces of copying from a web page, which the parser's message does not name.
    fn likely_cause(&self) -> Option<String> {
        self.text.lines().zip(1..).find_map(|(line, number)| {
            let cause = match line {
                _ if line.starts_with("```") => "a Markdown code fence: remove the line",
                _ if line.starts_with("//") => "neither JSON nor YAML has // comments",
                _ if line.trim_start_matches(' ').starts_with('\u{a0}') || line.contains(":\u{a0}") => {
                    "a no-break space (U+00A0): replace it by a space"
                }
                _ => return None,
            };
            Some(format!("line {number}: {cause}"))
        })
    }

    fn decode_yaml(&self, aliases: &mut AliasBudget) -> Result<Contents, yaml::Error> {
        let mut contents = Contents::default();
        for document in yaml::Document::all_within(&self.text, aliases)? {
            contents.values.push(document.decode()?);
            if document.strict().is_err() {
                let decoded = decode(self.text.as_bytes(), MediaType::Yaml);
                contents.duplicates = decoded.map(|decoded| decoded.duplicates).unwrap_or_default();
            }
        }
        Ok(contents)
    }
}

/// Turns `80.0` into `80`, as kubectl does by decoding and encoding it, and as the YAML parser does.
fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().and_then(|float| float.to_string().parse::<i64>().ok()) {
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
        has_directive = line.starts_with('%') || (has_directive && !is_start);
        has_ended = is_marker(line, "...");
        end += line.len();
    }

    parts.push(&text[start..]);
    parts
}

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
        value.ok()?;
        let end = text.len() - text[values.byte_offset()..].trim_ascii_start().len();
        parts.push(&text[start..end]);
        start = end;
    }
    Some(parts)
}
