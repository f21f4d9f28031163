//! Sets of fields, as the tree that `fieldsV1` is.

use std::fmt;

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::element;

/// The mark of a field that is in the set itself, besides some of its parts.
const ITSELF: &str = ".";

/// A set of fields: those below one field, and whether that is in the set itself.
///
/// Parts are told apart by path elements as the standard writes them (see [`element`]), and lie sorted, none of them empty, so that sets
/// are compared and joined in one pass and written without another look.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Fields {
    pub(super) is_member: bool,
    parts: Vec<(String, Self)>,
}

impl Fields {
    /// One field without parts.
    pub(super) fn member() -> Self {
        Self { is_member: true, parts: Vec::new() }
    }

    /// The set of these parts, which may come in any order, several times, and empty.
    pub(super) fn of(mut parts: Vec<(String, Self)>) -> Self {
        parts.retain(|(_, part)| !part.is_empty());
        parts.sort_by(|(a, _), (b, _)| a.cmp(b));
        parts.dedup_by(|(element, more), (previous, part)| {
            let same = element == previous;
            if same {
                part.unite(std::mem::take(more));
            }
            same
        });
        Self { is_member: false, parts }
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_member && self.parts.is_empty()
    }

    /// How many fields are in the set.
    pub(super) fn len(&self) -> usize {
        usize::from(self.is_member) + self.parts.iter().map(|(_, part)| part.len()).sum::<usize>()
    }

    pub(super) fn part(&self, element: &str) -> Option<&Self> {
        let at = self.parts.binary_search_by(|(known, _)| known.as_str().cmp(element)).ok()?;
        self.parts.get(at).map(|(_, part)| part)
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = (&str, &Self)> {
        self.parts.iter().map(|(element, part)| (element.as_str(), part))
    }

    /// Adds what is in the other set.
    pub(super) fn unite(&mut self, other: Self) {
        let is_member = self.is_member || other.is_member;
        let mut parts = std::mem::take(&mut self.parts);
        if parts.is_empty() {
            parts = other.parts;
        } else if !other.parts.is_empty() {
            parts.extend(other.parts);
            parts = Self::of(parts).parts;
        }
        *self = Self { is_member, parts };
    }

    /// Takes out what is in the other set; parts of what is taken out stay.
    pub(super) fn subtract(&mut self, other: &Self) {
        self.is_member &= !other.is_member;
        self.parts.retain_mut(|(element, part)| {
            if let Some(taken) = other.part(element) {
                part.subtract(taken);
            }
            !part.is_empty()
        });
    }

    /// Leaves what is in both sets.
    pub(super) fn intersect(&mut self, other: &Self) {
        self.is_member &= other.is_member;
        self.parts.retain_mut(|(element, part)| {
            other.part(element).is_some_and(|common| {
                part.intersect(common);
                !part.is_empty()
            })
        });
    }

    /// The fields as messages name them, at most `limit`: `.spec.containers[name="a"].image`.
    pub(super) fn paths(&self, limit: usize) -> Vec<String> {
        let mut found = Vec::new();
        self.collect(limit, "", &mut found);
        found.truncate(limit);
        found
    }

    fn collect(&self, limit: usize, above: &str, found: &mut Vec<String>) {
        let path = |element: &str| format!("{above}{}", element::shown(element));
        let members = self.parts.iter().filter(|(_, part)| part.is_member);
        found.extend(members.take(limit).map(|(element, _)| path(element)));
        for (element, part) in self.parts.iter().filter(|(_, part)| !part.parts.is_empty()) {
            if found.len() < limit {
                part.collect(limit, &path(element), found);
            }
        }
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if self.is_member && !self.parts.is_empty() {
            map.serialize_entry(ITSELF, &Self::default())?;
        }
        for (element, part) in &self.parts {
            map.serialize_entry(element, part)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Fields {
    /// Whoever reads a whole set has to say that nobody owns a whole object, see [`Fields::read`].
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Tree)
    }
}

impl Fields {
    /// The set that a `fieldsV1` writes.
    pub(super) fn read(text: &str) -> serde_json::Result<Self> {
        let fields: Self = serde_json::from_str(text)?;
        Ok(Self { is_member: false, ..fields })
    }
}

struct Tree;

impl<'de> Visitor<'de> for Tree {
    type Value = Fields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a tree of fields")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Fields, A::Error> {
        let (mut is_member, mut parts) = (false, Vec::new());
        while let Some(element) = entries.next_key::<String>()? {
            if element == ITSELF {
                is_member = true;
                entries.next_value::<IgnoredAny>()?;
            } else if let Some(element) = element::canonical(element) {
                parts.push((element, entries.next_value()?));
            } else {
                // A later version may know what this is.
                entries.next_value::<IgnoredAny>()?;
            }
        }
        let fields = Fields::of(parts);
        Ok(Fields { is_member: is_member || fields.parts.is_empty(), ..fields })
    }
}
