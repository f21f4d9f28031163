//! Converts a YAML document to JSON text in which every value keeps its YAML line number.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::node::{YamlNode, YamlNodeKind, dedup_keys};
use super::{Document, Error};

impl Document {
    /// Like [`Document::decode`], but through `serde_json`, with its rules for `null` and strings. A binary
    /// that already deserializes a large type such as a Pod from JSON avoids the code size of a second
    /// deserializer.
    ///
    /// # Errors
    /// Fails if the document does not match `T`. The error includes the line number.
    pub fn decode_as_json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let mut writer = JsonWriter { text: String::new(), line: 1 };
        writer.write_node(&self.root)?;
        serde_json::from_str(&writer.text).map_err(|error| {
            let message = error.to_string();
            let cause = message.rsplit_once(" at line ").map_or(message.as_str(), |(cause, _)| cause);
            Error::new(u32::try_from(error.line()).unwrap_or_default(), cause)
        })
    }
}

struct JsonWriter {
    text: String,
    line: u32,
}

impl JsonWriter {
    fn write_node(&mut self, node: &YamlNode) -> Result<(), Error> {
        self.text.extend((self.line..node.line).map(|_| '\n'));
        self.line = self.line.max(node.line);
        match &node.kind {
            YamlNodeKind::List(items) => self.write_collection(['[', ']'], items.iter(), Self::write_node),
            YamlNodeKind::Map(entries) => {
                self.write_collection(['{', '}'], dedup_keys(entries), |this, (key, value)| {
                    this.write_node(key)?;
                    this.text.push(':');
                    this.write_node(value)
                })
            }
            _ => serde::Deserialize::deserialize(node).map(|value: Value| self.text += &value.to_string()),
        }
    }

    fn write_collection<T>(
        &mut self,
        [open, close]: [char; 2],
        parts: impl IntoIterator<Item = T>,
        write: impl Fn(&mut Self, T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.text.push(open);
        for (at, part) in parts.into_iter().enumerate() {
            self.text.extend((at > 0).then_some(','));
            write(self, part)?;
        }
        self.text.push(close);
        Ok(())
    }
}
