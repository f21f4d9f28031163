//! Gives a restored object its owners and field managers.
//!
//! An object is created with a mark, so that a repeated restore can tell it from one that it must leave alone. The mark
//! is a `managedFields` entry. A label or annotation would be copied by controllers, to ReplicaSets and pod templates.

use std::collections::HashMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry, OwnerReference};
use kube::api::ObjectMeta;
use serde_json::{Value, json};

/// The field manager of a restore's writes. It owns nothing in the end.
pub(super) const FIELD_MANAGER: &str = "cluster-restore";
const UNFINISHED_MANAGER: &str = "cluster-restore-unfinished";

/// The UID in the cluster for each saved UID.
pub(super) type UidMap = HashMap<String, String>;

/// Returns the mark. It names a field that no object has, so no other manager takes it away.
pub(super) fn unfinished_mark(api_version: &str) -> ManagedFieldsEntry {
    ManagedFieldsEntry {
        manager: Some(UNFINISHED_MANAGER.to_owned()),
        operation: Some("Update".to_owned()),
        api_version: Some(api_version.to_owned()),
        fields_type: Some("FieldsV1".to_owned()),
        fields_v1: Some(FieldsV1(json!({"f:metadata": {"f:annotations": {"f:kube-node/restore": {}}}}))),
        ..ManagedFieldsEntry::default()
    }
}

pub(super) fn is_unfinished(live: &ObjectMeta) -> bool {
    live.managed_fields.iter().flatten().any(|entry| entry.manager.as_deref() == Some(UNFINISHED_MANAGER))
}

/// Returns the live object's owners and the saved ones that exist, or `None` if that adds none.
pub(super) fn owner_references(
    saved: &ObjectMeta,
    live: &ObjectMeta,
    uids: &UidMap,
) -> Option<Vec<OwnerReference>> {
    let mut owners = live.owner_references.clone().unwrap_or_default();
    let adopted = owners.len();

    for owner in saved.owner_references.iter().flatten() {
        let Some(uid) = uids.get(&owner.uid) else { continue };
        let is_controller = |owner: &OwnerReference| owner.controller == Some(true);
        let is_second_controller = is_controller(owner) && owners.iter().any(is_controller);

        if !is_second_controller && owners.iter().all(|existing| existing.uid != *uid) {
            owners.push(OwnerReference { uid: uid.clone(), ..owner.clone() });
        }
    }
    (owners.len() > adopted).then_some(owners)
}

/// Returns the saved field managers, and those that have written since the object was created. A later server-side
/// apply then neither conflicts with the restore nor keeps a field that its manifest has dropped.
pub(super) fn managed_fields(
    saved: &ObjectMeta,
    live: &ObjectMeta,
    uids: &UidMap,
) -> Vec<ManagedFieldsEntry> {
    let mut entries = saved.managed_fields.clone().unwrap_or_default();
    for entry in &mut entries {
        translate_owner_keys(entry, uids);
    }

    for entry in live.managed_fields.iter().flatten() {
        if !entries.iter().any(|saved| is_same_manager(saved, entry)) {
            entries.push(entry.clone());
        }
    }
    entries.retain(|entry| !matches!(entry.manager.as_deref(), Some(FIELD_MANAGER | UNFINISHED_MANAGER)));

    // The API server ignores an empty list, and takes one empty entry as the request to clear it.
    if entries.is_empty() {
        entries.push(ManagedFieldsEntry::default());
    }
    entries
}

fn is_same_manager(one: &ManagedFieldsEntry, other: &ManagedFieldsEntry) -> bool {
    one.manager == other.manager && one.operation == other.operation && one.subresource == other.subresource
}

/// Replaces the UIDs in an entry's keys of `ownerReferences`.
fn translate_owner_keys(entry: &mut ManagedFieldsEntry, uids: &UidMap) {
    let Some(FieldsV1(fields)) = &mut entry.fields_v1 else { return };
    let Some(Value::Object(owners)) = fields.pointer_mut("/f:metadata/f:ownerReferences") else { return };

    for (key, value) in std::mem::take(owners) {
        let new_uid = key.strip_circumfix(r#"k:{"uid":""#, r#""}"#).and_then(|uid| uids.get(uid));
        owners.insert(new_uid.map_or(key, |uid| format!(r#"k:{{"uid":"{uid}"}}"#)), value);
    }
}
