//! Where a value lies. Checks run on every write, so a path is a chain on the stack that is written down only for a complaint.

use std::fmt;

/// The place of a value, as in `spec.containers[0].name`.
#[derive(Debug, Clone, Copy)]
pub(in crate::kinds) struct Path<'p> {
    before: Option<&'p Path<'p>>,
    name: &'p str,
    slot: Slot<'p>,
}

/// What follows a name in brackets.
#[derive(Debug, Clone, Copy)]
enum Slot<'p> {
    Whole,
    Item(usize),
    Key(&'p str),
}

pub(in crate::kinds) const ROOT: &Path<'static> = &Path::new("");
pub(in crate::kinds) const SPEC: &Path<'static> = &Path::new("spec");

impl<'p> Path<'p> {
    /// A field of the object itself; `name` may have dots.
    pub(in crate::kinds) const fn new(name: &'p str) -> Self {
        Self { before: None, name, slot: Slot::Whole }
    }

    /// A field of what lies here.
    pub(in crate::kinds) fn to(&'p self, name: &'p str) -> Self {
        Self { before: Some(self), name, slot: Slot::Whole }
    }

    /// An element of the list that this path ends in.
    pub(in crate::kinds) fn item(self, at: usize) -> Self {
        Self { slot: Slot::Item(at), ..self }
    }

    /// An entry of the map that this path ends in.
    pub(in crate::kinds) fn key(self, key: &'p str) -> Self {
        Self { slot: Slot::Key(key), ..self }
    }

    /// The list of an element.
    pub(super) fn list(self) -> Self {
        Self { slot: Slot::Whole, ..self }
    }

    /// The same place under another last name; without one, what holds it.
    pub(super) fn called(self, name: &'p str) -> Self {
        Self { name, ..self }
    }

    /// The key of the entry that this path ends in.
    pub(super) fn entry(&self) -> &'p str {
        if let Slot::Key(key) = self.slot { key } else { "" }
    }

    fn is_empty(&self) -> bool {
        self.name.is_empty() && self.before.is_none_or(Path::is_empty)
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(before) = self.before.filter(|before| !before.is_empty()) {
            write!(f, "{before}{}", if self.name.is_empty() { "" } else { "." })?;
        }
        match self.slot {
            Slot::Whole => f.write_str(self.name),
            Slot::Item(at) => write!(f, "{}[{at}]", self.name),
            Slot::Key(key) => write!(f, "{}[{key}]", self.name),
        }
    }
}

impl From<Path<'_>> for String {
    fn from(path: Path<'_>) -> Self {
        path.to_string()
    }
}

impl From<&Path<'_>> for String {
    fn from(path: &Path<'_>) -> Self {
        path.to_string()
    }
}
