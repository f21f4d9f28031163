//! A document as JSON text in which every value stands on the line that it has in the YAML.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::node::{Kind, Node, last_of_each};
use super::{Document, Error};

impl Document {
    /// [`Document::decode`] through `serde_json`, with its rules for `null` and strings. A program that reads a large type such as a
    /// Pod from JSON anyway saves the code of a second reader.
    ///
    /// # Errors
    /// What `T` objects to, with the line.
    pub fn decode_as_json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let mut writer = Writer { text: String::new(), line: 1 };
        writer.node(&self.root)?;
        serde_json::from_str(&writer.text).map_err(|error| {
            let message = error.to_string();
            let cause = message.rsplit_once(" at line ").map_or(message.as_str(), |(cause, _)| cause);
            Error::new(u32::try_from(error.line()).unwrap_or_default(), cause)
        })
    }
}

struct Writer {
    text: String,
    line: u32,
}

impl Writer {
    fn node(&mut self, node: &Node) -> Result<(), Error> {
        self.text.extend((self.line..node.line).map(|_| '\n'));
        self.line = self.line.max(node.line);
        match &node.kind {
            Kind::List(items) => self.each(['[', ']'], items.iter(), Self::node),
            Kind::Map(entries) => self.each(['{', '}'], last_of_each(entries), |this, (key, value)| {
                this.node(key)?;
                this.text.push(':');
                this.node(value)
            }),
            _ => serde::Deserialize::deserialize(node).map(|value: Value| self.text += &value.to_string()),
        }
    }

    fn each<T>(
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
