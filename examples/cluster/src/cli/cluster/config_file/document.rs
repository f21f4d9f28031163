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

#[derive(Clone, Debug)]
pub(super) struct ConfigEntry {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) value: YamlValue,
}

#[derive(Clone, Debug)]
pub(super) enum YamlValue {
    /// A scalar without quotes or a tag.
    Plain(String),
    Quoted(String),
    List(Vec<YamlValue>),
    Map(Vec<ConfigEntry>),
}

impl YamlValue {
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

#[derive(Debug)]
pub(super) struct YamlSyntaxError {
    pub(super) line: usize,
    pub(super) cause: String,
}

fn error<T>(line: usize, cause: impl Into<String>) -> Result<T, YamlSyntaxError> {
    Err(YamlSyntaxError { line, cause: cause.into() })
}

/// Parses the entries of the file's single non-empty YAML document.
pub(super) fn parse_entries(text: &str) -> Result<Vec<ConfigEntry>, YamlSyntaxError> {
    // Text copied from a web page often contains no-break spaces, which look like normal spaces.
    let has_no_break_space = |line: &str| line.split('#').next().is_some_and(|line| line.contains('\u{a0}'));
    parse(text).or_else(|failure| match text.lines().position(has_no_break_space) {
        Some(index) => error(index + 1, "a no-break space (U+00A0): replace it by a space"),
        None => Err(failure),
    })
}

fn parse(text: &str) -> Result<Vec<ConfigEntry>, YamlSyntaxError> {
    let events = Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false });
    let mut reader = YamlReader { events, anchors: HashMap::new(), size: 0 };
    let mut found = None;
    while let Some((line, value)) = reader.read_value(0)? {
        match value {
            _ if value.is_null() => {}
            _ if found.is_some() => return error(line, "a second YAML document: remove the `---` before it"),
            YamlValue::Map(entries) => found = Some(entries),
            _ => return error(line, "expected `key: value`, with the name of a flag as the key"),
        }
    }
    Ok(found.unwrap_or_default())
}

struct YamlReader<'t> {
    events: Parser<'t, StrInput<'t>>,
    /// The anchored values by anchor ID, each with its size in events.
    anchors: HashMap<usize, (YamlValue, usize)>,
    size: usize,
}

impl<'t> YamlReader<'t> {
    fn next_event(&mut self) -> Result<(Event<'t>, Span), YamlSyntaxError> {
        loop {
            return match self.events.next() {
                None => Ok((Event::stream_end(), Span::default())),
                Some(Err(failure)) => error(failure.marker().line(), failure.info()),
                Some(Ok((
                    Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. },
                    _,
                ))) => continue,
                Some(Ok(event)) => Ok(event),
            };
        }
    }

    /// Reads the next value and its line number. Returns `None` at the end of a collection or of the input.
    fn read_value(&mut self, depth: usize) -> Result<Option<(usize, YamlValue)>, YamlSyntaxError> {
        let (event, span) = self.next_event()?;
        let size_before = self.size;
        let line = span.start.line();
        self.size += 1;
        if let Event::Scalar { value, .. } = &event {
            self.size += value.len() / BYTES_PER_EVENT;
        }
        if self.size > MAX_EVENTS || depth > MAX_DEPTH {
            return error(line, "too many values, or nested too deeply");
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
            Event::Alias { anchor_id, .. } => (self.resolve_alias(anchor_id, line)?, 0),
            _ => return Ok(None),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, (value.clone(), self.size - size_before));
        }
        Ok(Some((line, value)))
    }

    fn resolve_alias(&mut self, anchor: usize, line: usize) -> Result<YamlValue, YamlSyntaxError> {
        let Some((value, size)) = self.anchors.get(&anchor) else {
            return error(line, "an anchor contains itself");
        };
        self.size += size;
        Ok(value.clone())
    }

    fn read_list(&mut self, depth: usize) -> Result<YamlValue, YamlSyntaxError> {
        let mut items = Vec::new();
        while let Some((_, item)) = self.read_value(depth)? {
            items.push(item);
        }
        Ok(YamlValue::List(items))
    }

    fn read_map(&mut self, depth: usize) -> Result<YamlValue, YamlSyntaxError> {
        let mut entries = Vec::<ConfigEntry>::new();
        while let Some((line, key)) = self.read_value(depth)? {
            let (Some(key), Some((_, value))) = (key.text(), self.read_value(depth)?) else {
                return error(line, "a key is a list or a map");
            };
            if let Some(first) = entries.iter().find(|entry| entry.key == key) {
                return error(line, format!("{key} is already set in line {}", first.line));
            }
            entries.push(ConfigEntry { key: key.to_owned(), line, value });
        }
        resolve_merge_key(entries).map(YamlValue::Map)
    }
}

/// Resolves the YAML merge key `<<`, adding the entries of its maps whose keys are not set yet.
fn resolve_merge_key(mut entries: Vec<ConfigEntry>) -> Result<Vec<ConfigEntry>, YamlSyntaxError> {
    let Some(position) = entries.iter().position(|entry| entry.key == "<<") else { return Ok(entries) };
    let ConfigEntry { line, value, .. } = entries.remove(position);
    for source in if let YamlValue::List(sources) = value { sources } else { vec![value] } {
        let YamlValue::Map(mut inherited) = source else {
            return error(line, "<< takes a map, or a list of maps");
        };
        inherited.retain(|new| entries.iter().all(|entry| entry.key != new.key));
        entries.extend(inherited);
    }
    Ok(entries)
}
