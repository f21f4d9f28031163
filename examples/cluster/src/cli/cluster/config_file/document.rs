//! Parses the YAML config file into entries, keeping every scalar verbatim. Performs no I/O.
//!
//! This module reads parser events, because a YAML deserializer turns `007` and `24.10` into numbers before
//! the flag's type is known. Errors never quote the file, which may contain a token.

use std::collections::HashMap;

use granit_parser::{Event, Parser, Span, StrInput};

/// The maximum number of YAML events in a file, with aliases counted at their expanded size.
const MAX_EVENTS: usize = 100_000;
/// A scalar counts as one more event for each such number of bytes, since each alias copies it.
const BYTES_PER_EVENT: usize = 64;
const MAX_DEPTH: usize = 16;
/// The parser's anchor ID for a value that has no anchor.
const NO_ANCHOR: usize = 0;
const MERGE_KEY: &str = "<<";

/// A key of a map, with its value.
#[derive(Clone, Debug)]
pub(super) struct ConfigEntry {
    pub(super) key: String,
    /// The one-based line of the key.
    pub(super) line: usize,
    pub(super) value: YamlValue,
}

#[derive(Clone, Debug)]
pub(super) enum YamlValue {
    /// A scalar without quotes or a tag.
    Plain(String),
    /// Any other scalar, which is always a string.
    Quoted(String),
    List(Vec<YamlValue>),
    Map(Vec<ConfigEntry>),
}

/// The file is no YAML, or no map.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct YamlSyntaxError {
    pub(super) line: usize,
    message: String,
}

impl YamlValue {
    /// Returns the text of a scalar.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Plain(text) | Self::Quoted(text) => Some(text),
            Self::List(_) | Self::Map(_) => None,
        }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self, Self::Plain(text) if ["", "~", "null", "Null", "NULL"].contains(&text.as_str()))
    }
}

impl YamlSyntaxError {
    fn new(line: usize, message: impl Into<String>) -> Self {
        Self { line, message: message.into() }
    }
}

/// Parses the entries of the file's single non-empty YAML document.
pub(super) fn parse_entries(text: &str) -> Result<Vec<ConfigEntry>, YamlSyntaxError> {
    // Text copied from a web page often contains no-break spaces, which look like normal spaces.
    parse_documents(text).map_err(|error| match text.lines().position(has_no_break_space) {
        Some(index) => YamlSyntaxError::new(index + 1, "a no-break space (U+00A0): replace it by a space"),
        None => error,
    })
}

/// Returns whether a line has a no-break space outside its comment.
fn has_no_break_space(line: &str) -> bool {
    let content = line.split_once('#').map_or(line, |(content, _comment)| content);
    content.contains('\u{a0}')
}

fn parse_documents(text: &str) -> Result<Vec<ConfigEntry>, YamlSyntaxError> {
    let events = Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false });
    let mut reader = YamlReader { events, anchors: HashMap::new(), size: 0 };

    let mut found = None;
    while let Some(LocatedValue { line, value: document }) = reader.read_value(0)? {
        // A `---` at the end of the file starts an empty document, which does no harm.
        if document.is_null() {
            continue;
        }
        if found.is_some() {
            return Err(YamlSyntaxError::new(line, "a second YAML document: remove the `---` before it"));
        }

        let YamlValue::Map(entries) = document else {
            return Err(YamlSyntaxError::new(
                line,
                "expected `key: value`, with the name of a flag as the key",
            ));
        };
        found = Some(entries);
    }
    Ok(found.unwrap_or_default())
}

/// Builds values from the parser's events.
struct YamlReader<'t> {
    events: Parser<'t, StrInput<'t>>,
    anchors: HashMap<usize, AnchoredValue>,
    /// The size of all values so far, which [`MAX_EVENTS`] limits.
    size: usize,
}

struct LocatedValue {
    /// The one-based line at which the value starts.
    line: usize,
    value: YamlValue,
}

struct AnchoredValue {
    value: YamlValue,
    /// The size in events, which each alias adds again.
    size: usize,
}

impl<'t> YamlReader<'t> {
    /// Returns the next event, skipping those that only start or end a document.
    fn next_event(&mut self) -> Result<(Event<'t>, Span), YamlSyntaxError> {
        for parsed in &mut self.events {
            let (event, span) =
                parsed.map_err(|error| YamlSyntaxError::new(error.marker().line(), error.info()))?;
            if !matches!(
                event,
                Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. }
            ) {
                return Ok((event, span));
            }
        }
        Ok((Event::stream_end(), Span::default()))
    }

    /// Reads the next value and its line number. Returns `None` at the end of a collection or of the input.
    fn read_value(&mut self, depth: usize) -> Result<Option<LocatedValue>, YamlSyntaxError> {
        let (event, span) = self.next_event()?;
        let line = span.start.line();

        // Nested aliases grow exponentially, so a small file could take all memory.
        let size_before = self.size;
        self.size += 1;
        if let Event::Scalar { value, .. } = &event {
            self.size += value.len() / BYTES_PER_EVENT;
        }
        if self.size > MAX_EVENTS || depth > MAX_DEPTH {
            return Err(YamlSyntaxError::new(line, "too many values, or nested too deeply"));
        }

        let (value, anchor) = match event {
            Event::Scalar { value, style, anchor_id, tag: None, .. } if style.is_plain() => {
                // The parser reports an omitted value as `~`.
                let text = if style.is_omitted() { String::new() } else { value.into() };
                (YamlValue::Plain(text), anchor_id)
            }
            Event::Scalar { value, anchor_id, .. } => (YamlValue::Quoted(value.into()), anchor_id),
            Event::SequenceStart { anchor_id, .. } => (self.read_list(depth + 1)?, anchor_id),
            Event::MappingStart { anchor_id, .. } => (self.read_map(depth + 1)?, anchor_id),
            Event::Alias { anchor_id, .. } => (self.resolve_alias(anchor_id, line)?, NO_ANCHOR),
            _ => return Ok(None),
        };

        if anchor != NO_ANCHOR {
            self.anchors
                .insert(anchor, AnchoredValue { value: value.clone(), size: self.size - size_before });
        }
        Ok(Some(LocatedValue { line, value }))
    }

    fn resolve_alias(&mut self, anchor: usize, line: usize) -> Result<YamlValue, YamlSyntaxError> {
        // An anchor is recorded at the end of its value, so one that is missing here encloses the alias.
        let Some(anchored) = self.anchors.get(&anchor) else {
            return Err(YamlSyntaxError::new(line, "an anchor contains itself"));
        };

        self.size += anchored.size;
        Ok(anchored.value.clone())
    }

    fn read_list(&mut self, depth: usize) -> Result<YamlValue, YamlSyntaxError> {
        let mut items = Vec::new();
        while let Some(item) = self.read_value(depth)? {
            items.push(item.value);
        }
        Ok(YamlValue::List(items))
    }

    fn read_map(&mut self, depth: usize) -> Result<YamlValue, YamlSyntaxError> {
        let mut entries = Vec::<ConfigEntry>::new();
        while let Some(LocatedValue { line, value: key }) = self.read_value(depth)? {
            let value = self.read_value(depth)?;
            let (Some(key), Some(LocatedValue { value, .. })) = (key.text(), value) else {
                return Err(YamlSyntaxError::new(line, "a key is a list or a map"));
            };

            if let Some(first) = entries.iter().find(|entry| entry.key == key) {
                return Err(YamlSyntaxError::new(
                    line,
                    format!("{key} is already set in line {}", first.line),
                ));
            }
            entries.push(ConfigEntry { key: key.to_owned(), line, value });
        }
        resolve_merge_key(entries).map(YamlValue::Map)
    }
}

/// Resolves the YAML merge key `<<`, adding the entries of its maps whose keys are not set yet.
fn resolve_merge_key(mut entries: Vec<ConfigEntry>) -> Result<Vec<ConfigEntry>, YamlSyntaxError> {
    let Some(position) = entries.iter().position(|entry| entry.key == MERGE_KEY) else { return Ok(entries) };
    let merge = entries.remove(position);
    let sources = match merge.value {
        YamlValue::List(sources) => sources,
        source => vec![source],
    };

    for source in sources {
        let YamlValue::Map(mut inherited) = source else {
            return Err(YamlSyntaxError::new(merge.line, "<< takes a map, or a list of maps"));
        };
        inherited.retain(|new| entries.iter().all(|entry| entry.key != new.key));
        entries.extend(inherited);
    }
    Ok(entries)
}
