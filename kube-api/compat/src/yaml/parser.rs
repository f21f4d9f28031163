//! From the events of a YAML parser to trees, within limits.

use std::collections::HashMap;

use granit_parser::{Event, ScalarStyle, StrInput, Tag};

use super::node::{self, Kind, Node};
use super::{Document, Error, scalar};

pub(super) const TOO_LARGE: &str = "document has too many nodes";
/// As for JSON, which every document becomes.
const MAX_DEPTH: usize = 128;
const MAX_NODES: usize = 800_000;
/// Nodes and bytes of scalars with all aliases written out.
const MAX_EXPANDED: Weight = Weight { nodes: 2_000_000, bytes: 64 << 20, height: MAX_DEPTH };
/// Beyond so many nodes aliases may multiply a text by this factor, which is where Go stops them too.
const FREE_NODES: usize = 100_000;
const MAX_GROWTH: usize = 100;

/// How large a value is with its aliases written out.
#[derive(Clone, Copy, Default)]
struct Weight {
    nodes: usize,
    bytes: usize,
    height: usize,
}

/// The documents of a text. After an error it must not be asked again.
pub(super) struct Parser<'t> {
    events: granit_parser::Parser<'t, StrInput<'t>>,
    anchors: HashMap<usize, (Node, Weight)>,
    nodes: usize,
    /// Of all that was read; the height is the greatest depth since the current node began.
    total: Weight,
    duplicate: Option<Error>,
}

impl Iterator for Parser<'_> {
    type Item = Result<Document, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let root = self.node(0).transpose()?;
        Some(root.map(|root| Document { root, duplicate: self.duplicate.take() }))
    }
}

impl<'t> Parser<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        let options = granit_parser::options! { emit_comments: false };
        let events =
            granit_parser::Parser::new_from_str_with_options(text.trim_start_matches('\u{feff}'), options);
        Self { events, anchors: HashMap::new(), nodes: 0, total: Weight::default(), duplicate: None }
    }

    fn event(&mut self) -> Result<(Event<'t>, u32), Error> {
        let line = |marker: &granit_parser::Marker| u32::try_from(marker.line()).unwrap_or(u32::MAX);
        loop {
            return match self.events.next() {
                None => Ok((Event::StreamEnd, 0)),
                Some(Err(error)) => Err(Error::new(line(error.marker()), error.info())),
                Some(Ok((Event::StreamStart | Event::DocumentStart(..) | Event::DocumentEnd, _))) => continue,
                Some(Ok((event, span))) => Ok((event, line(&span.start))),
            };
        }
    }

    /// The next node within `depth` collections; `None` at the end of the collection or of the text.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Error> {
        let ((event, line), before) = (self.event()?, self.total);
        self.total.height = depth;
        let found = match event {
            Event::Alias(anchor) => Some((self.alias(anchor, depth, line)?, 0)),
            Event::Scalar(text, style, anchor, tag) => {
                self.count(Weight { nodes: 1, bytes: text.len(), height: depth }, line)?;
                let kind = scalar::resolve(&text, tag_name(tag.as_deref(), style));
                Some((kind.map_err(|cause| Error::new(line, cause))?, anchor))
            }
            Event::SequenceStart(_, anchor, _) => {
                Some((Kind::List(self.children(depth, line)?.into()), anchor))
            }
            Event::MappingStart(_, anchor, _) => Some((self.map(depth, line)?, anchor)),
            _ => None,
        };
        let Weight { nodes, bytes, height } = self.total;
        self.total.height = height.max(before.height);
        let Some((kind, anchor)) = found else { return Ok(None) };
        let node = Node { line, kind };
        if anchor != 0 {
            let weight =
                Weight { nodes: nodes - before.nodes, bytes: bytes - before.bytes, height: height - depth };
            self.anchors.insert(anchor, (node.clone(), weight));
        }
        Ok(Some(node))
    }

    fn alias(&mut self, anchor: usize, depth: usize, line: u32) -> Result<Kind, Error> {
        let found = self.anchors.get(&anchor).cloned();
        let (node, weight) = found.ok_or_else(|| Error::new(line, "anchor value contains itself"))?;
        self.count(Weight { height: depth + weight.height, ..weight }, line)?;
        Ok(node.kind)
    }

    fn children(&mut self, depth: usize, line: u32) -> Result<Vec<Node>, Error> {
        self.count(Weight { nodes: 1, bytes: 0, height: depth + 1 }, line)?;
        std::iter::from_fn(|| self.node(depth + 1).transpose()).collect()
    }

    fn map(&mut self, depth: usize, line: u32) -> Result<Kind, Error> {
        let (mut children, mut entries) = (self.children(depth, line)?.into_iter(), Vec::new());
        while let (Some(key), Some(value)) = (children.next(), children.next()) {
            entries.push((key.into_key()?, value));
        }
        if self.duplicate.is_none() {
            self.duplicate = node::duplicate(&entries);
        }
        Ok(Kind::Map(node::merged(entries)?.into()))
    }

    /// Adds one node of the text, which stands for so much.
    fn count(&mut self, more: Weight, line: u32) -> Result<(), Error> {
        self.nodes += 1;
        self.total =
            Weight { nodes: self.total.nodes + more.nodes, bytes: self.total.bytes + more.bytes, ..more };
        let allowed = MAX_EXPANDED.nodes.min(FREE_NODES + MAX_GROWTH * self.nodes);
        let cause = if self.nodes > MAX_NODES {
            TOO_LARGE
        } else if self.total.height > MAX_EXPANDED.height {
            "exceeded max depth"
        } else if self.total.nodes > allowed || self.total.bytes > MAX_EXPANDED.bytes {
            "document contains excessive aliasing"
        } else {
            return Ok(());
        };
        Err(Error::new(line, cause))
    }
}

/// `int` for `!!int`, nothing for a plain scalar, and `str` for what is quoted or has a tag of the author's.
fn tag_name(tag: Option<&Tag>, style: ScalarStyle) -> &str {
    match tag {
        Some(tag) if tag.handle() == "tag:yaml.org,2002:" => tag.suffix(),
        None if style == ScalarStyle::Plain => "",
        _ => "str",
    }
}
