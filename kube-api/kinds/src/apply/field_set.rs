//! Field sets, stored as the tree that `fieldsV1` serializes.

use kube_api_schema::decode::decode_embedded_json;
use kube_api_schema::nesting::PARSER_LIMIT;
use kube_api_schema::scanner::JsonScanner;
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::element;
use super::merge_strategy::MergeStrategy;

/// The `fieldsV1` key that marks a field as a member of the set, in addition to some of its children.
const MEMBER_KEY: &str = ".";

/// A set of fields, as a tree: whether one field is a member, and the sets of its children.
///
/// Children are keyed by `FieldsV1` path elements (see [`element`]). They are sorted and never empty, so that
/// sets can be compared and merged in one pass and serialized directly.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FieldSet {
    pub(super) is_member: bool,
    children: Vec<(String, Self)>,
}

impl FieldSet {
    /// Returns a set that holds one field without children.
    pub(super) fn member() -> Self {
        Self { is_member: true, children: Vec::new() }
    }

    /// Returns a set that holds the field at a JSON pointer.
    pub(super) fn from_pointer(pointer: &str) -> Self {
        let mut fields = Self::member();
        for segment in pointer.trim_start_matches('/').rsplit('/') {
            let name = segment.replace("~1", "/").replace("~0", "~");
            fields = Self::from_children(vec![(element::field(&name), fields)]);
        }
        fields
    }

    /// Builds a set from children, which may be unsorted, duplicated or empty.
    pub(super) fn from_children(mut children: Vec<(String, Self)>) -> Self {
        children.retain(|(_, child)| !child.is_empty());
        if children.is_sorted_by(|(a, _), (b, _)| a < b) {
            return Self { is_member: false, children };
        }
        children.sort_by(|(a, _), (b, _)| a.cmp(b));
        children.dedup_by(|(element, more), (previous, child)| {
            let same = element == previous;
            if same {
                child.union_with(std::mem::take(more));
            }
            same
        });
        Self { is_member: false, children }
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_member && self.children.is_empty()
    }

    /// Returns the number of fields in the set.
    pub(super) fn len(&self) -> usize {
        usize::from(self.is_member) + self.children.iter().map(|(_, child)| child.len()).sum::<usize>()
    }

    pub(super) fn child(&self, element: &str) -> Option<&Self> {
        let at = self.children.binary_search_by(|(candidate, _)| candidate.as_str().cmp(element)).ok()?;
        self.children.get(at).map(|(_, child)| child)
    }

    pub(super) fn children(&self) -> impl Iterator<Item = (&str, &Self)> {
        self.children.iter().map(|(element, child)| (element.as_str(), child))
    }

    /// Adds the fields of `other`.
    pub(super) fn union_with(&mut self, other: Self) {
        let is_member = self.is_member || other.is_member;
        let mut children = std::mem::take(&mut self.children);
        if children.is_empty() {
            children = other.children;
        } else if !other.children.is_empty() {
            children.extend(other.children);
            children = Self::from_children(children).children;
        }
        *self = Self { is_member, children };
    }

    /// Removes the fields of `other`. The children of a removed field are kept unless `other` has them too.
    pub(super) fn subtract(&mut self, other: &Self) {
        self.is_member &= !other.is_member;
        self.children.retain_mut(|(element, child)| {
            if let Some(removed) = other.child(element) {
                child.subtract(removed);
            }
            !child.is_empty()
        });
    }

    /// Keeps only the fields that are also in `other`.
    pub(super) fn intersect(&mut self, other: &Self) {
        self.is_member &= other.is_member;
        self.children.retain_mut(|(element, child)| {
            let Some(common) = other.child(element) else { return false };
            child.intersect(common);
            !child.is_empty()
        });
    }

    /// Returns the fields at or under a dotted path, in which `*` stands for every list item.
    pub(super) fn under(&self, path: &str) -> Self {
        if path.is_empty() {
            return self.clone();
        }

        let (name, rest) = path.split_once('.').unwrap_or((path, ""));
        let matching =
            self.children().filter(|(element, _)| name == "*" || element.strip_prefix("f:") == Some(name));
        Self::from_children(
            matching.map(|(element, child)| (element.to_owned(), child.under(rest))).collect(),
        )
    }

    /// Replaces the parts of values that are atomic by now with those values. Returns whether there were any.
    pub(super) fn collapse_atomic(&mut self, shape: MergeStrategy<'_>) -> bool {
        if matches!(shape, MergeStrategy::Atomic) && !self.children.is_empty() {
            *self = Self::member();
            return true;
        }

        if matches!(shape, MergeStrategy::Deduced) {
            return false;
        }

        let mut is_changed = false;
        for (element, child) in &mut self.children {
            is_changed |= child.collapse_atomic(shape.child(element));
        }
        is_changed
    }

    /// Returns up to `limit` field paths, formatted for error messages: `.spec.containers[name="a"].image`.
    pub(super) fn paths(&self, limit: usize) -> Vec<String> {
        let mut found = Vec::new();
        self.collect_paths(limit, "", &mut found);
        found.truncate(limit);
        found
    }

    fn collect_paths(&self, limit: usize, prefix: &str, found: &mut Vec<String>) {
        let path = |element: &str| format!("{prefix}{}", element::to_display(element));
        let members = self.children.iter().filter(|(_, child)| child.is_member);
        found.extend(members.take(limit).map(|(element, _)| path(element)));
        for (element, child) in self.children.iter().filter(|(_, child)| !child.children.is_empty()) {
            if found.len() < limit {
                child.collect_paths(limit, &path(element), found);
            }
        }
    }
}

impl Serialize for FieldSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if self.is_member && !self.children.is_empty() {
            map.serialize_entry(MEMBER_KEY, &Self::default())?;
        }
        for (element, child) in &self.children {
            map.serialize_entry(element, child)?;
        }
        map.end()
    }
}

impl FieldSet {
    /// Parses a `fieldsV1` value. The root is not a member, because no manager owns a whole object.
    pub(super) fn parse(text: &str) -> Option<Self> {
        if let Some(fields) = Self::parse_compact(text) {
            return Some(fields);
        }

        // The scanner rejects whitespace, which a round trip through the general parser removes.
        let value = decode_embedded_json(text.as_bytes()).ok()?;
        Self::parse_compact(&value.to_string())
    }

    fn parse_compact(text: &str) -> Option<Self> {
        let mut scanner = JsonScanner::new(text.as_bytes());
        let fields = Self::scan(&mut scanner, PARSER_LIMIT)?;
        if !scanner.rest().is_empty() {
            return None;
        }
        Some(Self { is_member: false, ..fields })
    }

    fn scan(scanner: &mut JsonScanner<'_>, depth: usize) -> Option<Self> {
        let mut has_more = scanner.open(*b"{}")?;
        let depth = depth.checked_sub(1)?;
        if !has_more {
            return Some(Self::member());
        }

        let mut is_member = false;
        let mut children = Vec::new();
        while has_more {
            let key = scanner.key()?;
            if *key == *MEMBER_KEY.as_bytes() {
                is_member = true;
                scanner.value_text()?;
            } else if let Some(element) = element::canonical(String::from_utf8(key.into_owned()).ok()?) {
                children.push((element, Self::scan(scanner, depth)?));
            } else {
                // Ignore unknown types of path element, which a later version may define.
                scanner.value_text()?;
            }
            has_more = scanner.next(b'}')?;
        }

        let fields = Self::from_children(children);
        Some(Self { is_member: is_member || fields.children.is_empty(), ..fields })
    }
}

/// Whether [`FieldSet::collapse_atomic`] may change this `fieldsV1` text. It scans without building the set.
pub(super) fn may_collapse(text: &str, shape: MergeStrategy<'_>) -> bool {
    // Text that the scanner rejects, for its whitespace perhaps, has to be parsed to find out.
    has_part_of_atomic(&mut JsonScanner::new(text.as_bytes()), shape, PARSER_LIMIT).unwrap_or(true)
}

/// Scans a field set up to its first field inside an atomic value, and returns whether there is one. Returns
/// `None` if the text cannot be scanned.
fn has_part_of_atomic(scanner: &mut JsonScanner<'_>, shape: MergeStrategy<'_>, depth: usize) -> Option<bool> {
    let depth = depth.checked_sub(1)?;
    let mut has_more = scanner.open(*b"{}")?;
    if has_more && matches!(shape, MergeStrategy::Atomic) {
        return Some(true);
    }

    while has_more {
        let key = scanner.key()?;
        // A leaf has no parts, so its schema need not be looked up.
        let is_leaf = scanner.literal(b"{}").is_some();
        if !is_leaf {
            let element = std::str::from_utf8(&key).ok()?;
            if has_part_of_atomic(scanner, shape.child(element), depth)? {
                return Some(true);
            }
        }
        has_more = scanner.next(b'}')?;
    }
    Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn may_collapse_agrees_with_collapse_atomic() {
        for shape in [MergeStrategy::Atomic, MergeStrategy::Set, MergeStrategy::Deduced] {
            for text in ["{}", r#"{"v:1":{}}"#, r#"{"f:a":{".":{},"f:b":{}}}"#] {
                let collapses = FieldSet::parse(text).unwrap().collapse_atomic(shape);
                assert_eq!(may_collapse(text, shape), collapses, "{text} {shape:?}");
            }
        }
    }

    /// `serde_json` parses the string under this key as JSON, with a new depth limit each time.
    #[test]
    fn field_set_parser_does_not_expand_raw_value_key() {
        let raw = r#"{"$serde_json::private::RawValue": "{\"f:a\":{}}"}"#;
        assert_ne!(FieldSet::parse(raw), FieldSet::parse(r#"{"f:a":{}}"#));
        assert_ne!(element::canonical(format!("k:{raw}")).as_deref(), Some(r#"k:{"f:a":{}}"#));
    }

    #[test]
    fn field_set_parser_accepts_whitespace_and_rejects_other_types() {
        let compact = r#"{"f:a":{".":{},"k:{\"x\":1}":{}},"f:ü":{}}"#;
        let unusual = r#"{ "f:\u00fc": {}, "z:new": [1], "f:a": {"k:{\"x\": 1}": { }, ".": {}} }"#;
        for text in [compact, unusual] {
            assert_eq!(serde_json::to_string(&FieldSet::parse(text).unwrap()).unwrap(), compact);
        }
        let deep = format!("{}{{}}{}", r#"{"f:a":"#.repeat(100_000), "}".repeat(100_000));
        for text in [r#"{"f:a":1}"#, "[]", "{}x", "{", deep.as_str()] {
            assert_eq!(FieldSet::parse(text), None);
        }
    }
}
