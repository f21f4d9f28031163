//! Which version of which object a text is.

use std::borrow::Cow;

use super::Scan;
use crate::Key;

/// The identity and resource version in an object's JSON. Fields that are missing or not strings are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Head<'a> {
    /// `metadata.namespace`.
    pub namespace: Cow<'a, str>,
    /// `metadata.name`.
    pub name: Cow<'a, str>,
    /// `metadata.uid`.
    pub uid: Cow<'a, str>,
    /// `metadata.resourceVersion`.
    pub version: Cow<'a, str>,
}

impl<'a> Head<'a> {
    /// Extracts the fields from an object's JSON, scanning no further than necessary.
    pub fn of(text: &'a str) -> Self {
        let mut head = Self::default();
        Scan::new(text).members(|scan, name| match name {
            "metadata" => scan.members(|scan, name| head.take(scan, name)).and(None),
            _ => scan.place().map(drop),
        });
        head
    }

    /// Its namespace and name.
    pub fn key(&self) -> Key {
        Key::new(&*self.namespace, &*self.name)
    }

    /// Passes a field of the metadata; answers nothing once all is known.
    fn take(&mut self, scan: &mut Scan<'a>, name: &str) -> Option<()> {
        let field = match name {
            "namespace" => &mut self.namespace,
            "name" => &mut self.name,
            "uid" => &mut self.uid,
            "resourceVersion" => &mut self.version,
            _ => return scan.place().map(drop),
        };
        *field = scan.string().unwrap_or_default();
        [&self.namespace, &self.name, &self.uid, &self.version]
            .iter()
            .any(|known| known.is_empty())
            .then_some(())
    }
}
