//! Finds the line of a field in a YAML or JSON document.
//!
//! A decoded value has no positions, so the document is parsed again into a tree of keys and lines.

use granit_parser::{Event, Parser};

/// The deepest nesting that a decoded document can have.
const MAX_DEPTH: usize = 128;

/// The keys and list indexes of a value, with their lines.
#[derive(Debug, Default)]
pub(super) struct Outline {
    line: usize,
    /// The text of a scalar, which is needed if the scalar turns out to be a key.
    scalar: String,
    children: Vec<(String, Outline)>,
}

/// The parser's events, each with its line.
type Events<'e, 't> = &'e mut dyn Iterator<Item = (Event<'t>, usize)>;

impl Outline {
    /// Reads a document up to its first syntax error.
    pub(super) fn parse(text: &str) -> Self {
        let parser =
            Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false });
        let mut events = parser
            .map_while(Result::ok)
            .filter(|(event, _)| !matches!(event, Event::StreamStart { .. } | Event::DocumentStart { .. }))
            .map(|(event, span)| (event, span.start.line()));
        read_value(&mut events, 0).unwrap_or_default()
    }

    /// Returns the one-based line of a field, or of its closest ancestor that the document has.
    pub(super) fn line(&self, path: &str) -> usize {
        // The server writes a map's key as `labels[a.b]` or as `labels.a.b`.
        let path = path.replace('[', ".").replace(']', "");
        self.descend(&path).line.max(1)
    }

    /// Returns the deepest descendant along a dotted path.
    fn descend(&self, path: &str) -> &Self {
        // A key may contain dots, so the longest match wins. Among equal keys the last one does, as in decoding.
        let matches = self.children.iter().filter(|(key, _)| starts_with_key(path, key));
        match matches.max_by_key(|(key, _)| key.len()) {
            Some((key, child)) => child.descend(path[key.len()..].trim_prefix('.')),
            None => self,
        }
    }
}

/// Returns whether `key` is the whole path, or is followed by a dot in it.
fn starts_with_key(path: &str, key: &str) -> bool {
    path.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Reads the next value. Returns `None` at the end of a collection or of the document, and beyond [`MAX_DEPTH`].
fn read_value(events: Events<'_, '_>, depth: usize) -> Option<Outline> {
    let (event, line) = events.next()?;
    if depth > MAX_DEPTH {
        return None;
    }

    let mut outline = Outline { line, ..Outline::default() };
    match event {
        Event::Scalar { value, .. } => outline.scalar = value.into(),
        Event::SequenceStart { .. } => outline.children = read_items(events, depth + 1),
        Event::MappingStart { .. } => outline.children = read_entries(events, depth + 1),
        Event::Alias { .. } => {}
        _ => return None,
    }
    Some(outline)
}

fn read_items(events: Events<'_, '_>, depth: usize) -> Vec<(String, Outline)> {
    let mut items = Vec::new();
    while let Some(item) = read_value(events, depth) {
        let index = items.len();
        items.push((index.to_string(), item));
    }
    items
}

fn read_entries(events: Events<'_, '_>, depth: usize) -> Vec<(String, Outline)> {
    let mut entries = Vec::new();
    while let Some(key) = read_value(events, depth) {
        let Some(value) = read_value(events, depth) else { break };

        // A field has the line of its key, although its value may start on a later one.
        entries
            .push((key.scalar, Outline { line: key.line, scalar: String::new(), children: value.children }));
    }
    entries
}
