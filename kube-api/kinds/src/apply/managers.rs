//! `managedFields`: which field manager owns which fields of an object.
#![expect(missing_docs, reason = "internal")]

use std::borrow::Cow;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::compare::FieldChanges;
use super::cross_version::ApiVersions;
use super::field_set::{FieldSet, may_collapse};

/// The maximum number of `Update` entries in an object's `managedFields`.
const MAX_UPDATE_MANAGERS: usize = 10;
/// The field manager into which the oldest `Update` entries are merged when there are too many.
const ANCIENT_CHANGES: &str = "ancient-changes";
/// The only supported `fieldsType`.
const FIELDS_V1: &str = "FieldsV1";
/// The format of an entry's `time`: RFC 3339 in UTC with whole seconds, so that times sort as text.
const TIME_FORMAT: &str = "%Y-%m-%dT%H:%M:%SZ";

/// The reason why the `managedFields` that a client sent are malformed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ManagedFieldsError {
    #[error("an entry cannot be decoded")]
    Decode(#[source] serde_json::Error),
    #[error("an entry's fieldsType is not {FIELDS_V1}")]
    UnsupportedFieldsType,
    #[error("an entry has no apiVersion")]
    MissingApiVersion,
    #[error("an entry's time is not a timestamp")]
    InvalidTime(#[source] jiff::Error),
    #[error("an entry's fieldsV1 is not a field set")]
    InvalidFieldSet,
}

/// The operation of a `managedFields` entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ManagedFieldsOperation {
    /// A server-side apply.
    Apply,
    /// Any write other than a server-side apply.
    Update,
}

/// A change of an object, which can be viewed in the API version of each field manager.
pub(super) struct ObjectChange<'c> {
    pub(super) old: &'c Value,
    pub(super) new: &'c Value,
    /// The `apiVersion` of `old` and `new`.
    pub(super) version: &'c str,
    pub(super) changes: FieldChanges,
    pub(super) versions: &'c ApiVersions<'c>,
}

impl ObjectChange<'_> {
    pub(super) fn in_version(&self, version: &str) -> Option<Cow<'_, FieldChanges>> {
        if version == self.version {
            return Some(Cow::Borrowed(&self.changes));
        }
        self.versions.changes_in(version, self.old, self.new).map(Cow::Owned)
    }
}

/// The field manager of a write, with its operation, API version and subresource.
#[derive(Debug, Clone)]
pub struct FieldManager<'w> {
    pub name: &'w str,
    pub operation: ManagedFieldsOperation,
    pub api_version: String,
    pub subresource: &'w str,
    /// The time of the write, in RFC 3339.
    pub time: String,
}

impl FieldManager<'_> {
    fn identity(&self) -> ManagerIdentity<'_> {
        ManagerIdentity::new(self.operation, self.name, &self.api_version, self.subresource)
    }
}

/// The key that tells the entries of `managedFields` apart.
#[derive(PartialEq, Eq)]
pub(super) struct ManagerIdentity<'m> {
    operation: ManagedFieldsOperation,
    name: &'m str,
    /// `None` for an `Apply` manager, which has one entry for all API versions.
    api_version: Option<&'m str>,
    subresource: &'m str,
}

impl<'m> ManagerIdentity<'m> {
    fn new(operation: ManagedFieldsOperation, name: &'m str, version: &'m str, subresource: &'m str) -> Self {
        let api_version = match operation {
            ManagedFieldsOperation::Apply => None,
            ManagedFieldsOperation::Update => Some(version),
        };
        Self { operation, name, api_version, subresource }
    }
}

/// The order of the entries of `managedFields`, with the most significant field first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EntrySortKey<'e> {
    operation: ManagedFieldsOperation,
    time: Option<&'e str>,
    manager: &'e str,
    api_version: &'e str,
    subresource: &'e str,
}

/// One entry of `managedFields`. Its field set stays raw JSON until it is needed. The struct's fields are in
/// the order of the stored JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ManagedFieldsEntry {
    #[serde(default)]
    pub(super) api_version: String,
    #[serde(default)]
    fields_type: String,
    #[serde(rename = "fieldsV1")]
    fields: Box<RawValue>,
    #[serde(default)]
    pub(super) manager: String,
    pub(super) operation: ManagedFieldsOperation,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) subresource: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<String>,
}

impl ManagedFieldsEntry {
    fn new(manager: &FieldManager<'_>, fields: &FieldSet) -> Self {
        Self {
            api_version: manager.api_version.clone(),
            fields_type: FIELDS_V1.to_owned(),
            fields: encode_fields(fields),
            manager: manager.name.to_owned(),
            operation: manager.operation,
            subresource: manager.subresource.to_owned(),
            time: Some(manager.time.clone()),
        }
    }

    /// Parses an entry that a client sent, and normalizes its time and its field set.
    fn from_client(value: &Value) -> Result<Self, ManagedFieldsError> {
        let mut entry: Self = serde_json::from_value(value.clone()).map_err(ManagedFieldsError::Decode)?;
        if entry.fields_type != FIELDS_V1 {
            return Err(ManagedFieldsError::UnsupportedFieldsType);
        }
        if entry.api_version.is_empty() {
            return Err(ManagedFieldsError::MissingApiVersion);
        }

        if let Some(time) = &mut entry.time {
            let timestamp: Timestamp = time.parse().map_err(ManagedFieldsError::InvalidTime)?;
            *time = timestamp.strftime(TIME_FORMAT).to_string();
        }

        let fields = FieldSet::parse(entry.fields.get()).ok_or(ManagedFieldsError::InvalidFieldSet)?;
        entry.set_fields(&fields);
        Ok(entry)
    }

    /// Parses the field set. A stored entry with a malformed one owns nothing, so that the object stays
    /// writable.
    pub(super) fn fields(&self) -> FieldSet {
        FieldSet::parse(self.fields.get()).unwrap_or_default()
    }

    pub(super) fn set_fields(&mut self, fields: &FieldSet) {
        self.fields = encode_fields(fields);
    }

    pub(super) fn identity(&self) -> ManagerIdentity<'_> {
        ManagerIdentity::new(self.operation, &self.manager, &self.api_version, &self.subresource)
    }

    pub(super) fn belongs_to(&self, manager: &FieldManager<'_>) -> bool {
        self.identity() == manager.identity()
    }

    fn is_update(&self) -> bool {
        self.operation == ManagedFieldsOperation::Update
    }

    /// Whether both entries are equal, apart from their timestamps and the spelling of their field sets.
    fn eq_ignoring_timestamp(&self, other: &Self) -> bool {
        self.identity() == other.identity()
            && self.api_version == other.api_version
            && (self.fields.get() == other.fields.get() || self.fields() == other.fields())
    }

    /// Formats the manager as in upstream's conflict messages.
    pub(super) fn describe_manager(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {:?}", self.subresource));
        }
        if self.operation == ManagedFieldsOperation::Update {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }

    fn sort_key(&self) -> EntrySortKey<'_> {
        EntrySortKey {
            operation: self.operation,
            time: self.time.as_deref(),
            manager: &self.manager,
            api_version: &self.api_version,
            subresource: &self.subresource,
        }
    }

    /// Merges a later entry into this one, which becomes `ancient-changes`.
    fn absorb(&mut self, later: &Self) {
        let mut fields = self.fields();
        fields.union_with(later.fields());
        self.set_fields(&fields);
        ANCIENT_CHANGES.clone_into(&mut self.manager);
        self.subresource.clear();
        self.time.clone_from(&later.time);
    }

    /// Whether this entry may own any of `fields`. A fast text search that can give false positives.
    fn may_own_any(&self, fields: &FieldSet) -> bool {
        fields
            .children()
            .any(|(element, child)| self.may_contain(element) && (child.is_member || self.may_own_any(child)))
    }

    /// Whether a path element may occur anywhere in the raw `fieldsV1`.
    fn may_contain(&self, element: &str) -> bool {
        // JSON may escape special characters in several ways, so an element that has any counts as found.
        let is_plain = element.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/".contains(&byte));
        !is_plain || self.fields.get().contains(element)
    }

    pub(super) fn owns_any(&self, fields: &FieldSet) -> bool {
        let mut owned = self.fields();
        owned.intersect(fields);
        !owned.is_empty()
    }

    /// Removes fields from this entry, and returns whether any are left.
    pub(super) fn release(&mut self, released: &[&FieldSet]) -> bool {
        if !released.iter().any(|fields| self.may_own_any(fields)) {
            return true;
        }

        let mut fields = self.fields();
        let before = fields.len();
        for released in released {
            fields.subtract(released);
        }
        if fields.len() != before {
            self.set_fields(&fields);
        }
        !fields.is_empty()
    }
}

/// All `managedFields` entries of an object.
#[derive(Debug, Clone, Default)]
pub struct FieldManagers(pub(super) Vec<ManagedFieldsEntry>);

impl FieldManagers {
    /// Parses stored `managedFields`. Malformed input counts as empty, as it does upstream.
    pub fn parse(text: &str) -> Self {
        Self(serde_json::from_str(text).unwrap_or_default())
    }

    /// Parses the `managedFields` entries that a client sent. Of several entries for one manager, the last wins.
    pub(super) fn from_client(values: &[Value]) -> Result<Self, ManagedFieldsError> {
        let mut entries: Vec<ManagedFieldsEntry> = Vec::new();
        for value in values {
            let entry = ManagedFieldsEntry::from_client(value)?;
            entries.retain(|other| other.identity() != entry.identity());
            entries.push(entry);
        }
        Ok(Self(entries))
    }

    /// Serializes the `managedFields` to JSON; an empty string if there are none.
    pub fn into_json(mut self) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        self.0.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
        serde_json::to_string(&self.0).expect("entries hold only strings and raw JSON")
    }

    pub(super) fn entry_for(&self, manager: &FieldManager<'_>) -> Option<&ManagedFieldsEntry> {
        self.0.iter().find(|entry| entry.belongs_to(manager))
    }

    /// Replaces the fields that `manager` owns.
    pub(super) fn set_owned(&mut self, manager: &FieldManager<'_>, fields: &FieldSet) {
        self.0.retain(|entry| !entry.belongs_to(manager));
        if !fields.is_empty() {
            self.0.push(ManagedFieldsEntry::new(manager, fields));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether both have the same managers with the same fields, ignoring timestamps.
    pub(super) fn eq_ignoring_timestamps(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().all(|entry| other.0.iter().any(|other| other.eq_ignoring_timestamp(entry)))
    }

    /// Makes the managers of a part of a value own all of it, if its CRD has since made it atomic.
    pub(super) fn follow_schema_changes(&mut self, versions: &ApiVersions<'_>) {
        // Earlier releases also tracked the parts of a ResourceClaim's `status.devices[].data`.
        if versions.kind.rules.crd_versions().is_none() && versions.kind.kind != "ResourceClaim" {
            return;
        }

        for entry in &mut self.0 {
            let Some(scope) = versions.scope_in(&entry.api_version) else { continue };
            if !may_collapse(entry.fields.get(), scope.shape()) {
                continue;
            }

            let mut fields = entry.fields();
            if fields.collapse_atomic(scope.shape()) {
                entry.set_fields(&fields);
            }
        }
    }

    pub(super) fn set_time(&mut self, manager: &FieldManager<'_>, time: Option<String>) {
        if let Some(entry) = self.0.iter_mut().find(|entry| entry.belongs_to(manager)) {
            entry.time = time;
        }
    }

    /// Removes the changed fields from every manager but `except`, and drops entries that become empty. An
    /// entry of another API version loses the fields that changed in that version, and is dropped if the
    /// version no longer exists.
    pub(super) fn release_changed(&mut self, change: &ObjectChange<'_>, except: Option<&FieldManager<'_>>) {
        self.0.retain_mut(|entry| {
            if except.is_some_and(|manager| entry.belongs_to(manager)) {
                return true;
            }
            let Some(changes) = change.in_version(&entry.api_version) else { return false };
            entry.release(&[&changes.added_or_modified, &changes.removed])
        });
    }

    /// Gives `manager` the added and modified fields, and takes the removed ones from it.
    pub(super) fn update_owned(&mut self, manager: &FieldManager<'_>, changes: FieldChanges) {
        let mut fields = FieldSet::default();
        // Upstream can store two entries for one manager.
        for entry in self.0.iter().filter(|entry| entry.belongs_to(manager)) {
            fields.union_with(entry.fields());
        }

        fields.subtract(&changes.removed);
        fields.union_with(changes.added_or_modified);
        self.set_owned(manager, &fields);
    }

    /// Merges the oldest `Update` entries of each API version, so that `managedFields` stays bounded on
    /// objects with many managers.
    pub(super) fn cap_update_managers(&mut self) {
        let updates = self.0.iter().filter(|entry| entry.is_update()).count();
        let mut surplus = updates.saturating_sub(MAX_UPDATE_MANAGERS);
        if surplus == 0 {
            return;
        }

        // An existing `ancient-changes` entry comes first, so that it absorbs the others.
        self.0.sort_by(|a, b| {
            (a.manager != ANCIENT_CHANGES, a.sort_key()).cmp(&(b.manager != ANCIENT_CHANGES, b.sort_key()))
        });

        let mut kept: Vec<ManagedFieldsEntry> = Vec::with_capacity(self.0.len());
        for entry in std::mem::take(&mut self.0) {
            let oldest =
                kept.iter_mut().find(|older| older.is_update() && older.api_version == entry.api_version);
            match oldest {
                Some(oldest) if surplus > 0 && entry.is_update() => {
                    oldest.absorb(&entry);
                    surplus -= 1;
                }
                _ => kept.push(entry),
            }
        }
        self.0 = kept;
    }
}

fn encode_fields(fields: &FieldSet) -> Box<RawValue> {
    to_raw_value(fields).expect("a field set is a tree of maps with string keys")
}
