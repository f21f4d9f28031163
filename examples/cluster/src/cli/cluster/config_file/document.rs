//! The entries of the file, with every value as it was typed. Pure.
//!
//! It reads the parser's events, because a YAML deserializer turns `007` and `24.10` into numbers before anybody knows the flag's type.
//! Errors show no lines of the file, which may hold a token.

use std::collections::HashMap;

use granit_parser::{Event, Parser, ScalarStyle, Span, StrInput};

/// The most events in a file, with aliases counted as what they stand for.
const MAX_SIZE: usize = 100_000;
const MAX_DEPTH: usize = 16;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) value: Value,
}

#[derive(Clone, Debug)]
pub(super) enum Value {
    /// A scalar without quotes or a tag.
    Plain(String),
    Quoted(String),
    List(Vec<Value>),
    Map(Vec<Entry>),
}

impl Value {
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
pub(super) struct SyntaxError {
    pub(super) line: usize,
    pub(super) cause: String,
}

fn error<T>(line: usize, cause: impl Into<String>) -> Result<T, SyntaxError> {
    Err(SyntaxError { line, cause: cause.into() })
}

/// The entries of the only document that is not empty.
pub(super) fn entries(text: &str) -> Result<Vec<Entry>, SyntaxError> {
    // Text from a web page has these, and they look like spaces.
    let has_no_break_space = |line: &str| line.split('#').next().is_some_and(|line| line.contains('\u{a0}'));
    parse(text).or_else(|failure| match text.lines().position(has_no_break_space) {
        Some(index) => error(index + 1, "a no-break space (U+00A0): replace it by a space"),
        None => Err(failure),
    })
}

fn parse(text: &str) -> Result<Vec<Entry>, SyntaxError> {
    let events = Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false });
    let (mut reader, mut found) = (Reader { text, events, anchors: HashMap::new(), size: 0 }, None);
    while let Some((line, value)) = reader.value(0)? {
        match value {
            _ if value.is_null() => {}
            _ if found.is_some() => return error(line, "a second YAML document: remove the `---` before it"),
            Value::Map(entries) => found = Some(entries),
            _ => return error(line, "expected `key: value`, with the name of a flag as the key"),
        }
    }
    Ok(found.unwrap_or_default())
}

struct Reader<'t> {
    text: &'t str,
    events: Parser<'t, StrInput<'t>>,
    /// Each with its size.
    anchors: HashMap<usize, (Value, usize)>,
    size: usize,
}

impl<'t> Reader<'t> {
    fn event(&mut self) -> Result<(Event<'t>, Span), SyntaxError> {
        loop {
            return match self.events.next() {
                None => Ok((Event::StreamEnd, Span::default())),
                Some(Err(failure)) => error(failure.marker().line(), failure.info()),
                Some(Ok((Event::StreamStart | Event::DocumentStart(..) | Event::DocumentEnd, _))) => continue,
                Some(Ok(event)) => Ok(event),
            };
        }
    }

    /// The next value and its line; `None` at the end of a collection or of the text.
    fn value(&mut self, depth: usize) -> Result<Option<(usize, Value)>, SyntaxError> {
        let ((event, span), size_before) = (self.event()?, self.size);
        let line = span.start.line();
        self.size += 1;
        if self.size > MAX_SIZE || depth > MAX_DEPTH {
            return error(line, "too many values, or nested too deeply");
        }
        let (value, anchor) = match event {
            Event::Scalar(text, ScalarStyle::Plain, anchor, None) => {
                // The parser reports an omitted value as `~`.
                let is_omitted = text == "~" && span.slice(self.text) != Some("~");
                (Value::Plain(if is_omitted { String::new() } else { text.into() }), anchor)
            }
            Event::Scalar(text, _, anchor, _) => (Value::Quoted(text.into()), anchor),
            Event::SequenceStart(_, anchor, _) => (self.list(depth + 1)?, anchor),
            Event::MappingStart(_, anchor, _) => (self.map(depth + 1)?, anchor),
            Event::Alias(anchor) => (self.alias(anchor, line)?, 0),
            _ => return Ok(None),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, (value.clone(), self.size - size_before));
        }
        Ok(Some((line, value)))
    }

    fn alias(&mut self, anchor: usize, line: usize) -> Result<Value, SyntaxError> {
        let Some((value, size)) = self.anchors.get(&anchor) else {
            return error(line, "an anchor contains itself");
        };
        self.size += size;
        Ok(value.clone())
    }

    fn list(&mut self, depth: usize) -> Result<Value, SyntaxError> {
        let mut items = Vec::new();
        while let Some((_, item)) = self.value(depth)? {
            items.push(item);
        }
        Ok(Value::List(items))
    }

    fn map(&mut self, depth: usize) -> Result<Value, SyntaxError> {
        let mut entries = Vec::<Entry>::new();
        while let Some((line, key)) = self.value(depth)? {
            let (Some(key), Some((_, value))) = (key.text(), self.value(depth)?) else {
                return error(line, "a key is a list or a map");
            };
            if let Some(first) = entries.iter().find(|entry| entry.key == key) {
                return error(line, format!("{key} is already set in line {}", first.line));
            }
            entries.push(Entry { key: key.to_owned(), line, value });
        }
        merged(entries).map(Value::Map)
    }
}

/// Replaces the key `<<` by those entries of its maps that are not set.
fn merged(mut entries: Vec<Entry>) -> Result<Vec<Entry>, SyntaxError> {
    let Some(position) = entries.iter().position(|entry| entry.key == "<<") else { return Ok(entries) };
    let Entry { line, value, .. } = entries.remove(position);
    for source in if let Value::List(sources) = value { sources } else { vec![value] } {
        let Value::Map(mut more) = source else { return error(line, "<< takes a map, or a list of maps") };
        more.retain(|new| entries.iter().all(|entry| entry.key != new.key));
        entries.extend(more);
    }
    Ok(entries)
}
