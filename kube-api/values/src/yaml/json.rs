//! Converts a YAML document to JSON text in which every value keeps its YAML line number.

use serde::de::{Deserialize, DeserializeOwned};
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
            // serde_json appends a position, whose column is that of the JSON text and not of the YAML.
            let message = error.to_string();
            let cause = message.rsplit_once(" at line ").map_or(message.as_str(), |(cause, _)| cause);
            Error::new(u32::try_from(error.line()).unwrap_or_default(), cause)
        })
    }
}

struct JsonWriter {
    text: String,
    /// The one-based number of the last line of `text`.
    line: u32,
}

impl JsonWriter {
    fn write_node(&mut self, node: &YamlNode) -> Result<(), Error> {
        while self.line < node.line {
            self.text.push('\n');
            self.line += 1;
        }

        match &node.kind {
            YamlNodeKind::List(items) => self.write_array(items),
            YamlNodeKind::Map(entries) => self.write_object(entries),
            YamlNodeKind::Null | YamlNodeKind::Scalar(..) => {
                let value = Value::deserialize(node)?;
                self.text.push_str(&value.to_string());
                Ok(())
            }
        }
    }

    fn write_array(&mut self, items: &[YamlNode]) -> Result<(), Error> {
        self.text.push('[');
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                self.text.push(',');
            }
            self.write_node(item)?;
        }
        self.text.push(']');
        Ok(())
    }

    fn write_object(&mut self, entries: &[(YamlNode, YamlNode)]) -> Result<(), Error> {
        self.text.push('{');
        for (index, (key, value)) in dedup_keys(entries).into_iter().enumerate() {
            if index > 0 {
                self.text.push(',');
            }
            self.write_node(key)?;
            self.text.push(':');
            self.write_node(value)?;
        }
        self.text.push('}');
        Ok(())
    }
}
