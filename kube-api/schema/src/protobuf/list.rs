//! Long lists, item by item.

use serde_json::{Map, Value};

use super::table::{self, Message, Type};
use super::wire::Backwards;
use super::{envelope, write};

/// The items of a list.
const ITEMS: u32 = 2;

/// A list whose items are not at hand together. It says their length first, so that they are added up before.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "not a public API")]
pub struct List {
    whole: &'static Message,
    item: &'static Message,
}

impl List {
    /// What follows the last item.
    pub const TAIL: &'static [u8] = &[0x1a, 0, 0x22, 0];

    /// A list with these fields beside its items; `None` if it has no message.
    pub fn new(fields: &Value) -> Option<Self> {
        let (version, kind) = names(fields);
        let whole = table::kind(version, kind)?;
        let Type::List(item) = &whole.field(ITEMS)?.ty else { return None };
        let Type::Message(item) = **item else { return None };
        Some(Self { whole, item })
    }

    /// An item with what belongs to it in a list.
    pub fn item(self, object: &Value) -> Vec<u8> {
        let empty = Map::new();
        let mut out = Backwards::default();
        out.nested(ITEMS, |out| write::message(out, self.item, object.as_object().unwrap_or(&empty)));
        out.finish()
    }

    /// What precedes items that have so many bytes together.
    pub fn head(self, fields: &Value, items: u64) -> Vec<u8> {
        let (version, kind) = names(fields);
        let empty = Map::new();
        let mut out = Backwards::default();
        out.nested_before(2, items, |out| {
            write::message(out, self.whole, fields.as_object().unwrap_or(&empty));
        });
        envelope::begin(&mut out, version, kind);
        out.finish()
    }
}

fn names(fields: &Value) -> (&str, &str) {
    let text = |key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default();
    (text("apiVersion"), text("kind"))
}
