//! Field paths for validation errors. Validation runs on every write, so a path is a linked list on the stack
//! that is formatted only for an error.

use std::fmt;

/// A field path, such as `spec.containers[0].name`.
#[derive(Debug, Clone, Copy)]
pub(in crate::kinds) struct FieldPath<'p> {
    parent: Option<&'p FieldPath<'p>>,
    name: &'p str,
    subscript: Subscript<'p>,
}

/// The subscript in brackets after a field name.
#[derive(Debug, Clone, Copy)]
enum Subscript<'p> {
    Absent,
    Index(usize),
    Key(&'p str),
}

pub(in crate::kinds) const ROOT: &FieldPath<'static> = &FieldPath::new("");
pub(in crate::kinds) const SPEC: &FieldPath<'static> = &FieldPath::new("spec");

impl<'p> FieldPath<'p> {
    /// Creates the path of a top-level field; `name` may contain dots.
    pub(in crate::kinds) const fn new(name: &'p str) -> Self {
        Self { parent: None, name, subscript: Subscript::Absent }
    }

    /// Returns the path of a child field.
    pub(in crate::kinds) fn child(&'p self, name: &'p str) -> Self {
        Self { parent: Some(self), name, subscript: Subscript::Absent }
    }

    /// Returns the path of an item of the list at this path.
    pub(in crate::kinds) fn index(self, at: usize) -> Self {
        Self { subscript: Subscript::Index(at), ..self }
    }

    /// Returns the path of an entry of the map at this path.
    pub(in crate::kinds) fn key(self, key: &'p str) -> Self {
        Self { subscript: Subscript::Key(key), ..self }
    }

    /// Returns this path without its final subscript.
    pub(super) fn without_subscript(self) -> Self {
        Self { subscript: Subscript::Absent, ..self }
    }

    /// Replaces the last field name. An empty name yields the parent's path.
    pub(super) fn with_name(self, name: &'p str) -> Self {
        Self { name, ..self }
    }

    /// Returns the map key that this path ends in; empty if there is none.
    pub(super) fn map_key(&self) -> &'p str {
        if let Subscript::Key(key) = self.subscript { key } else { "" }
    }

    fn is_empty(&self) -> bool {
        self.name.is_empty() && self.parent.is_none_or(FieldPath::is_empty)
    }
}

impl fmt::Display for FieldPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent.filter(|parent| !parent.is_empty()) {
            write!(f, "{parent}{}", if self.name.is_empty() { "" } else { "." })?;
        }
        match self.subscript {
            Subscript::Absent => f.write_str(self.name),
            Subscript::Index(at) => write!(f, "{}[{at}]", self.name),
            Subscript::Key(key) => write!(f, "{}[{key}]", self.name),
        }
    }
}

impl From<FieldPath<'_>> for String {
    fn from(path: FieldPath<'_>) -> Self {
        path.to_string()
    }
}

impl From<&FieldPath<'_>> for String {
    fn from(path: &FieldPath<'_>) -> Self {
        path.to_string()
    }
}
