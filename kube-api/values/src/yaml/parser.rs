//! Builds node trees from YAML parser events, enforcing limits on size, depth and alias expansion.

use std::collections::HashMap;

use granit_parser::{Event, ScalarStyle, StrInput, Tag};

use super::alias_budget::{AliasBudget, AliasLimit, FREE_NODES, MAX_GROWTH};
use super::node::{self, YamlNode, YamlNodeKind};
use super::{Document, Error, scalar};

/// The anchor ID that the parser gives a node without an anchor.
const NO_ANCHOR: usize = 0;
/// The maximum nesting depth. It equals the limit for JSON, to which every document is converted.
const MAX_DEPTH: usize = 128;
const MAX_NODES: usize = 800_000;
/// The maximum number of nodes after alias expansion.
const MAX_EXPANDED_NODES: usize = 2_000_000;

/// The size of a YAML value after alias expansion.
#[derive(Clone, Copy, Default)]
struct AliasExpandedSize {
    nodes: usize,
    bytes: usize,
    height: usize,
}

/// An iterator over the documents in a YAML string. It must not be advanced after an error.
pub(super) struct YamlParser<'t> {
    events: granit_parser::Parser<'t, StrInput<'t>>,
    anchors: HashMap<usize, (YamlNode, AliasExpandedSize)>,
    nodes: usize,
    /// The keys and values that merge keys have copied. Nested merges copy the same ones at each level.
    merged_nodes: usize,
    /// The expanded size of all input parsed so far. Its `height` is the greatest depth since the current
    /// node began.
    total: AliasExpandedSize,
    /// Includes the texts that were parsed before this one.
    pub(super) budget: AliasBudget,
    duplicate_key_error: Option<Error>,
}

impl Iterator for YamlParser<'_> {
    type Item = Result<Document, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let root = self.parse_node(0).transpose()?;
        Some(root.map(|root| Document { root, duplicate_key_error: self.duplicate_key_error.take() }))
    }
}

impl<'t> YamlParser<'t> {
    pub(super) fn new(text: &'t str, budget: AliasBudget) -> Self {
        let options = granit_parser::options! { emit_comments: false };
        let events = granit_parser::Parser::new_from_str_with_options(text, options);
        Self {
            events,
            anchors: HashMap::new(),
            nodes: 0,
            merged_nodes: 0,
            total: AliasExpandedSize::default(),
            budget,
            duplicate_key_error: None,
        }
    }

    /// Returns the next event and its line. The events that only frame documents are skipped.
    fn next_event(&mut self) -> Result<(Event<'t>, u32), Error> {
        for parsed in self.events.by_ref() {
            let (event, span) = parsed.map_err(|error| Error::new(line_of(error.marker()), error.info()))?;
            match event {
                Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {}
                event => return Ok((event, line_of(&span.start))),
            }
        }
        Ok((Event::stream_end(), 0))
    }

    /// Parses the next node at nesting level `depth`; `None` at the end of the collection or of the input.
    fn parse_node(&mut self, depth: usize) -> Result<Option<YamlNode>, Error> {
        let (event, line) = self.next_event()?;

        // The height starts anew, so that afterwards it is that of this node alone.
        let before = self.total;
        self.total.height = depth;
        let found = match event {
            Event::Alias { anchor_id, .. } => Some((self.resolve_alias(anchor_id, depth, line)?, NO_ANCHOR)),
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                self.budget.count_written(value.len());
                self.count_node(AliasExpandedSize { nodes: 1, bytes: value.len(), height: depth }, line)?;
                Some((scalar::resolve(&value, tag_name(tag.as_deref(), style), line)?, anchor_id))
            }
            Event::SequenceStart { anchor_id, .. } => {
                Some((YamlNodeKind::List(self.parse_children(depth, line)?.into()), anchor_id))
            }
            Event::MappingStart { anchor_id, .. } => Some((self.parse_mapping(depth, line)?, anchor_id)),
            _ => None,
        };
        let AliasExpandedSize { nodes, bytes, height } = self.total;
        self.total.height = height.max(before.height);

        let Some((kind, anchor)) = found else { return Ok(None) };
        let node = YamlNode { line, kind };

        // An anchor keeps its size, so that each alias is charged without a walk over the node.
        if anchor != NO_ANCHOR {
            let size = AliasExpandedSize {
                nodes: nodes - before.nodes,
                bytes: bytes - before.bytes,
                height: height - depth,
            };
            self.anchors.insert(anchor, (node.clone(), size));
        }
        Ok(Some(node))
    }

    fn resolve_alias(&mut self, anchor: usize, depth: usize, line: u32) -> Result<YamlNodeKind, Error> {
        let found = self.anchors.get(&anchor).cloned();
        let (node, size) = found.ok_or_else(|| Error::new(line, "anchor value contains itself"))?;
        self.budget.count_alias(size.nodes, size.bytes).map_err(|limit| excessive_aliasing(line, limit))?;
        self.count_node(AliasExpandedSize { height: depth + size.height, ..size }, line)?;
        Ok(node.kind)
    }

    fn parse_children(&mut self, depth: usize, line: u32) -> Result<Vec<YamlNode>, Error> {
        self.budget.count_written(0);
        self.count_node(AliasExpandedSize { nodes: 1, bytes: 0, height: depth + 1 }, line)?;

        let mut children = Vec::new();
        while let Some(child) = self.parse_node(depth + 1)? {
            children.push(child);
        }
        Ok(children)
    }

    fn parse_mapping(&mut self, depth: usize, line: u32) -> Result<YamlNodeKind, Error> {
        let mut children = self.parse_children(depth, line)?.into_iter();
        let mut entries = Vec::new();
        while let (Some(key), Some(value)) = (children.next(), children.next()) {
            entries.push((key.into_key()?, value));
        }
        if self.duplicate_key_error.is_none() {
            self.duplicate_key_error = node::find_duplicate_key(&entries);
        }

        let written = entries.len();
        let entries = node::expand_merge_keys(entries)?;
        self.merged_nodes += 2 * entries.len().saturating_sub(written);
        if self.merged_nodes > MAX_EXPANDED_NODES.min(FREE_NODES + MAX_GROWTH * self.nodes) {
            return Err(Error::new(line, "document contains excessive merging"));
        }
        Ok(YamlNodeKind::Map(entries.into()))
    }

    /// Counts one input node with the expanded size `size`, and checks the limits.
    fn count_node(&mut self, size: AliasExpandedSize, line: u32) -> Result<(), Error> {
        self.nodes += 1;
        self.total = AliasExpandedSize {
            nodes: self.total.nodes + size.nodes,
            bytes: self.total.bytes + size.bytes,
            ..size
        };

        if self.nodes > MAX_NODES {
            Err(Error::too_large(line))
        } else if self.total.height > MAX_DEPTH {
            Err(Error::new(line, "exceeded max depth"))
        } else if self.total.nodes > MAX_EXPANDED_NODES {
            Err(excessive_aliasing(line, AliasLimit::ExpandedNodes(MAX_EXPANDED_NODES)))
        } else {
            Ok(())
        }
    }
}

fn line_of(marker: &granit_parser::Marker) -> u32 {
    u32::try_from(marker.line()).unwrap_or(u32::MAX)
}

fn excessive_aliasing(line: u32, limit: AliasLimit) -> Error {
    Error::new(line, format!("document contains excessive aliasing: {limit}"))
}

/// Returns a scalar's tag name: `int` for `!!int`, empty for a plain scalar, and `str` for a quoted scalar or
/// a custom tag.
fn tag_name(tag: Option<&Tag>, style: ScalarStyle) -> &str {
    match tag {
        Some(tag) if tag.handle() == "tag:yaml.org,2002:" => tag.suffix(),
        None if style.is_plain() => scalar::UNTAGGED,
        _ => "str",
    }
}
