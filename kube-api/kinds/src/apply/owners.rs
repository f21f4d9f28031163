//! `managedFields`: who owns which fields of an object.

use std::borrow::Cow;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::compare::Changes;
use super::fields::Fields;

/// How many entries of updates an object has at most.
const MAX_UPDATES: usize = 10;
/// Who owns what the oldest of more entries owned.
const ANCIENT: &str = "ancient-changes";

/// What somebody did to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Operation {
    /// A configuration was applied.
    Apply,
    /// Everything else.
    Update,
}

/// What differs between two objects as another version shows them; `None`: there is no such version any more.
pub(crate) type Elsewhere<'f> = &'f dyn Fn(&str, &Value, &Value) -> Option<Changes>;

/// A change of an object, as the owners of its fields see it.
pub(super) struct Change<'c> {
    pub(super) old: &'c Value,
    pub(super) new: &'c Value,
    /// The version of both.
    pub(super) version: &'c str,
    pub(super) changes: Changes,
    pub(super) elsewhere: Elsewhere<'c>,
}

impl Change<'_> {
    pub(super) fn in_version(&self, version: &str) -> Option<Cow<'_, Changes>> {
        if version == self.version {
            return Some(Cow::Borrowed(&self.changes));
        }
        (self.elsewhere)(version, self.old, self.new).map(Cow::Owned)
    }
}

/// Who writes: from which program, through which version and part of an object.
#[derive(Debug, Clone)]
pub struct Writer<'w> {
    pub manager: &'w str,
    pub operation: Operation,
    pub api_version: String,
    pub subresource: &'w str,
    /// When.
    pub time: String,
}

/// What one writer owns. Its fields stay the text that they are until somebody has to look at them. In the order of the store's JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entry {
    #[serde(default)]
    pub(super) api_version: String,
    #[serde(default)]
    fields_type: String,
    #[serde(rename = "fieldsV1")]
    fields: Box<RawValue>,
    #[serde(default)]
    pub(super) manager: String,
    pub(super) operation: Operation,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) subresource: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<String>,
}

impl Entry {
    fn new(writer: &Writer<'_>, fields: &Fields) -> Option<Self> {
        let fields = to_raw_value(fields).ok()?;
        Some(Self {
            api_version: writer.api_version.clone(),
            fields_type: "FieldsV1".to_owned(),
            fields,
            manager: writer.manager.to_owned(),
            operation: writer.operation,
            subresource: writer.subresource.to_owned(),
            time: Some(writer.time.clone()),
        })
    }

    pub(super) fn fields(&self) -> Fields {
        Fields::read(self.fields.get()).unwrap_or_default()
    }

    fn set_fields(&mut self, fields: &Fields) {
        if let Ok(text) = to_raw_value(fields) {
            self.fields = text;
        }
    }

    /// Who this is. Applied configurations have one entry, whatever version they are of.
    fn identity(&self) -> (Operation, &str, &str, &str) {
        let version = if self.operation == Operation::Apply { "" } else { &self.api_version };
        (self.operation, &self.manager, version, &self.subresource)
    }

    pub(super) fn is_of(&self, writer: &Writer<'_>) -> bool {
        let version = if writer.operation == Operation::Apply { "" } else { &writer.api_version };
        self.identity() == (writer.operation, writer.manager, version, writer.subresource)
    }

    /// The owner in the words of upstream's conflicts.
    pub(super) fn shown(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {:?}", self.subresource));
        }
        if self.operation == Operation::Update {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }

    /// The order in which entries are listed.
    fn order(&self) -> (Operation, Option<&str>, &str, &str, &str) {
        (self.operation, self.time.as_deref(), &self.manager, &self.api_version, &self.subresource)
    }

    /// Takes over what a later entry owns.
    fn absorb(&mut self, later: &Self) {
        let mut fields = self.fields();
        fields.unite(later.fields());
        self.set_fields(&fields);
        ANCIENT.clone_into(&mut self.manager);
        self.subresource.clear();
        self.time.clone_from(&later.time);
    }

    /// Whether any of these fields may be among those of this entry.
    fn mentions(&self, fields: &Fields) -> bool {
        // Other names may be written in several ways.
        let is_plain = |name: &str| name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.:/".contains(&b));
        let is_named = |element: &str| !is_plain(element) || self.fields.get().contains(element);
        fields.parts().any(|(element, part)| is_named(element) && (part.is_member || self.mentions(part)))
    }

    /// Takes fields away; whether any are left.
    fn keep_without(&mut self, changes: &Changes) -> bool {
        if !self.mentions(&changes.set) && !self.mentions(&changes.removed) {
            return true;
        }
        let mut fields = self.fields();
        let before = fields.len();
        fields.subtract(&changes.set);
        fields.subtract(&changes.removed);
        if fields.len() != before {
            self.set_fields(&fields);
        }
        !fields.is_empty()
    }
}

/// All entries of an object.
#[derive(Debug, Clone, Default)]
pub struct Owners(pub(super) Vec<Entry>);

impl Owners {
    /// Reads the text of a `managedFields`; one that cannot be read counts as none, as upstream has it.
    pub fn read(text: &str) -> Self {
        Self(serde_json::from_str(text).unwrap_or_default())
    }

    /// Reads what a client sends: `None` if it is malformed, so that it has to be told.
    pub fn given(value: &Value) -> Option<Self> {
        let mut entries: Vec<Entry> = Vec::new();
        for entry in value.as_array()? {
            let mut entry: Entry = serde_json::from_value(entry.clone()).ok()?;
            if entry.fields_type != "FieldsV1" || entry.api_version.is_empty() {
                return None;
            }
            if let Some(time) = &mut entry.time {
                *time = time.parse::<Timestamp>().ok()?.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
            }
            let fields = Fields::read(entry.fields.get()).ok()?;
            entry.set_fields(&fields);
            entries.retain(|other| other.identity() != entry.identity());
            entries.push(entry);
        }
        Some(Self(entries))
    }

    /// The text of the `managedFields`; empty if there are none.
    pub fn text(mut self) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        self.0.sort_by(|a, b| a.order().cmp(&b.order()));
        serde_json::to_string(&self.0).unwrap_or_default()
    }

    pub(super) fn of(&self, writer: &Writer<'_>) -> Option<&Entry> {
        self.0.iter().find(|entry| entry.is_of(writer))
    }

    /// Replaces what this writer owns.
    pub(super) fn put(&mut self, writer: &Writer<'_>, fields: &Fields) {
        self.0.retain(|entry| !entry.is_of(writer));
        if !fields.is_empty() {
            self.0.extend(Entry::new(writer, fields));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether two objects have the same owners of the same fields.
    pub(super) fn same_but_times(&self, other: &Self) -> bool {
        let same = |entry: &Entry| {
            let mut others = other.0.iter().filter(|other| other.identity() == entry.identity());
            others.any(|other| other.fields.get() == entry.fields.get())
        };
        self.0.len() == other.0.len() && self.0.iter().all(same)
    }

    /// All fields that have an owner.
    pub(super) fn all(&self) -> Fields {
        let mut all = Fields::default();
        self.0.iter().for_each(|entry| all.unite(entry.fields()));
        all
    }

    /// Puts back an entry of this writer as it was.
    pub(super) fn restore(&mut self, writer: &Writer<'_>, before: Entry) {
        self.0.retain(|entry| !entry.is_of(writer));
        self.0.push(before);
    }

    /// Takes fields that changed from everybody but `except`, and forgets who has none left. Entries of other versions lose what changed
    /// there; those of versions that are served no more go.
    pub(super) fn release(&mut self, change: &Change<'_>, except: Option<&Writer<'_>>) {
        self.0.retain_mut(|entry| {
            except.is_some_and(|writer| entry.is_of(writer))
                || change.in_version(&entry.api_version).is_some_and(|changes| entry.keep_without(&changes))
        });
    }

    /// Gives fields to a writer, besides those that it has.
    pub(super) fn give(&mut self, writer: &Writer<'_>, mut fields: Fields) {
        if let Some(entry) = self.of(writer) {
            fields.unite(entry.fields());
        }
        self.put(writer, &fields);
    }

    /// Makes one entry of the oldest updates of a version, so that objects that many programs write do not grow for ever.
    pub(super) fn cap(&mut self) {
        let is_update = |entry: &Entry| entry.operation == Operation::Update;
        let mut surplus = self.0.iter().filter(|e| is_update(e)).count().saturating_sub(MAX_UPDATES);
        if surplus == 0 {
            return;
        }
        self.0.sort_by(|a, b| (a.manager != ANCIENT, a.order()).cmp(&(b.manager != ANCIENT, b.order())));
        let mut kept: Vec<Entry> = Vec::with_capacity(self.0.len());
        for entry in std::mem::take(&mut self.0) {
            let mut older = kept.iter_mut().filter(|e| is_update(e) && e.api_version == entry.api_version);
            match older.next() {
                Some(older) if surplus > 0 && is_update(&entry) => {
                    older.absorb(&entry);
                    surplus -= 1;
                }
                _ => kept.push(entry),
            }
        }
        self.0 = kept;
    }
}
