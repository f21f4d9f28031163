//! Extracts an object's identity and resourceVersion from raw JSON.

use std::borrow::Cow;

use super::JsonScanner;
use crate::Key;

/// The identity and resource version in an object's JSON. Fields that are missing or not strings are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectIdentity<'a> {
    /// The object's `metadata.namespace`.
    pub namespace: Cow<'a, str>,
    /// The object's `metadata.name`.
    pub name: Cow<'a, str>,
    /// The object's `metadata.uid`.
    pub uid: Cow<'a, str>,
    /// The object's `metadata.resourceVersion`.
    pub version: Cow<'a, str>,
}

impl<'a> ObjectIdentity<'a> {
    /// Extracts the namespace, name, UID and resourceVersion from an object's JSON, scanning no further than
    /// necessary.
    pub fn of(text: &'a str) -> Self {
        let mut head = Self::default();
        JsonScanner::new(text).members(|scan, name| match name {
            "metadata" => {
                scan.members(|scan, name| head.read_field(scan, name));
                // Nothing after the metadata matters.
                None
            }
            _ => scan.skip_value().map(drop),
        });
        head
    }

    /// Returns the object's namespace and name.
    pub fn key(&self) -> Key {
        Key::new(&*self.namespace, &*self.name)
    }

    /// Consumes one metadata field. Returns `None` to stop the scan once the namespace, name, UID and
    /// resourceVersion are found.
    fn read_field(&mut self, scan: &mut JsonScanner<'a>, name: &str) -> Option<()> {
        let field = match name {
            "namespace" => &mut self.namespace,
            "name" => &mut self.name,
            "uid" => &mut self.uid,
            "resourceVersion" => &mut self.version,
            _ => return scan.skip_value().map(drop),
        };
        *field = scan.string().unwrap_or_default();

        let is_incomplete = self.namespace.is_empty()
            || self.name.is_empty()
            || self.uid.is_empty()
            || self.version.is_empty();
        if is_incomplete { Some(()) } else { None }
    }
}
