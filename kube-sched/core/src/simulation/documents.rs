//! Reads objects from YAML and JSON files.

use kube_api_values::yaml;
use kube_shared_base::text;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::Objects;
use crate::Error;

/// A list whose items are decoded one at a time, since all of them as values can take gigabytes.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawList<'a> {
    api_version: String,
    kind: String,
    #[serde(borrow)]
    items: Vec<&'a RawValue>,
}

/// The part of a YAML dump that a line belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    /// Any top-level field other than `items`.
    Document,
    /// The key `items`, up to its first item.
    ItemsKey,
    Item,
}

impl Section {
    /// Returns the section that a line with text in its first column begins.
    fn next(self, line: &str) -> Self {
        if self != Self::Document && line.starts_with("- ") {
            Self::Item
        } else if line.trim_end() == "items:" {
            Self::ItemsKey
        } else {
            Self::Document
        }
    }
}

impl Objects {
    /// Adds the objects of a file: any number of YAML or JSON documents, each an object or a list, in UTF-8 or in
    /// UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// [`Error::Decode`] if the file is malformed or the YAML aliases of all files add too much, and the errors of
    /// [`insert`](Self::insert).
    pub fn read(&mut self, contents: impl Into<Vec<u8>>) -> Result<(), Error> {
        let text = text::decode(contents).map_err(malformed)?;

        // JSON is also YAML, but its own parser is much faster.
        let json: Result<Vec<&RawValue>, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
        if let Ok(documents) = json {
            for document in documents {
                self.read_json(document.get())?;
            }
            return Ok(());
        }

        match yaml::documents_within::<Value>(&text, &mut self.aliases) {
            Ok(documents) => self.insert_all(documents),
            Err(error) if error.is_too_large() => self.read_yaml_in_parts(&text),
            Err(error) => Err(malformed(error)),
        }
    }

    fn insert_all(&mut self, objects: Vec<Value>) -> Result<(), Error> {
        for object in objects {
            self.insert(object)?;
        }
        Ok(())
    }

    fn read_json(&mut self, document: &str) -> Result<(), Error> {
        let list = match serde_json::from_str::<RawList<'_>>(document) {
            Ok(list) if list.kind.ends_with("List") => list,
            _ => return self.insert(serde_json::from_str(document).map_err(malformed)?),
        };
        for item in &list.items {
            let item = serde_json::from_str(item.get()).map_err(malformed)?;
            self.insert_item(&list.api_version, &list.kind, item)?;
        }
        Ok(())
    }

    /// Reads a dump that exceeds the YAML parser's limits, one document or list item at a time. It relies on
    /// kubectl's layout, in which each item starts in the first column.
    pub(super) fn read_yaml_in_parts(&mut self, text: &str) -> Result<(), Error> {
        let mut document = String::new();
        let mut item = String::new();
        let mut section = Section::Document;

        // The added separator ends the last document.
        for line in text.split_inclusive('\n').chain(["---"]) {
            // Anything but a comment in the first column ends the item.
            if !line.starts_with([' ', '#', '\r', '\n']) {
                self.read_yaml_part(&item)?;
                item.clear();
                section = section.next(line);
            }
            if line.starts_with("---") {
                self.read_yaml_part(&document)?;
                document.clear();
            }

            match section {
                Section::Item => item.push_str(line),
                Section::Document | Section::ItemsKey => document.push_str(line),
            }
        }
        Ok(())
    }

    /// Reads a document without its items, or one item. That keeps its dash, and so parses as a sequence.
    fn read_yaml_part(&mut self, text: &str) -> Result<(), Error> {
        for document in yaml::documents_within::<Value>(text, &mut self.aliases).map_err(malformed)? {
            match document {
                Value::Array(items) => self.insert_all(items)?,
                object => self.insert(object)?,
            }
        }
        Ok(())
    }
}

fn malformed(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Decode(Box::new(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_aliases_are_limited_across_files_and_parts() {
        let object = "apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n";
        let file = format!("---\n{object}a: &a [{}]\nb: [{}]\n", "x,".repeat(300), "*a,".repeat(500));

        let mut objects = Objects::default();
        objects.read(file.as_str()).unwrap();
        let in_files = objects.read(file.as_str());
        let in_parts = Objects::default().read_yaml_in_parts(&file.repeat(2));

        for result in [in_files, in_parts] {
            assert!(format!("{result:?}").contains("excessive aliasing"), "{result:?}");
        }
    }
}
