//! Maintains `managedFields` on writes.

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::{
    CrossVersionChanges, FieldChanges, FieldManager, FieldManagers, ManagedFieldsOperation,
    ManagedFieldsScope, managed_fields_after_create, managed_fields_after_update,
};
use kube_api_kinds::kinds::{Kind, ResourceOrSubresource};
use serde_json::Value;

use super::{Registry, ResourceRequestContext};

impl Registry {
    /// Describes the field manager of a write.
    pub(super) fn field_writer<'w>(
        &self,
        subject: &'w ResourceRequestContext,
        options: &'w WriteOptions,
        operation: ManagedFieldsOperation,
    ) -> FieldManager<'w> {
        FieldManager {
            name: if options.manager.is_empty() { "unknown" } else { &options.manager },
            operation,
            api_version: subject.kind.api_version(),
            subresource: &subject.subresource,
            time: self.config.clock.rfc3339(),
        }
    }

    /// Returns the `managedFields` of a new object, in which its creator owns every field.
    pub(super) fn initial_managed_fields(
        &self,
        subject: &ResourceRequestContext,
        object: &Value,
        options: &WriteOptions,
    ) -> String {
        let writer = self.field_writer(subject, options, ManagedFieldsOperation::Update);
        managed_fields_after_create(
            object,
            &ManagedFieldsScope::new(&subject.kind, ResourceOrSubresource::MainResource),
            &writer,
        )
    }

    /// Returns the `managedFields` after an update. `given` holds the client's `managedFields`, which are
    /// ignored for subresources.
    pub(super) async fn updated_managed_fields(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        options: &WriteOptions,
        (managed_fields, given): (String, Option<FieldManagers>),
        change: (&Value, &Value),
    ) -> String {
        let managed_fields = match given {
            Some(given) if subject.subresource.is_empty() => given.into_json(),
            _ => managed_fields,
        };
        let writer = self.field_writer(subject, options, ManagedFieldsOperation::Update);
        let compared = CrossVersionChanges::default();
        loop {
            let diff_in_version = |version: &str, old: &Value, new: &Value| {
                self.changes_in_version(&subject.kind, part, version, (old, new), &compared)
            };
            let next = managed_fields_after_update(
                &managed_fields,
                change,
                &ManagedFieldsScope::new(&subject.kind, part),
                &writer,
                &diff_in_version,
            );
            // If version conversion fails, the changed fields keep their field manager, so that the write
            // still succeeds.
            if !self.resolve_missing_diffs(&subject.kind, part, &compared).await.unwrap_or_default() {
                return next;
            }
        }
    }

    /// Diffs two objects in another API version of their kind. Returns `None` if that version does not exist.
    pub(super) fn changes_in_version(
        &self,
        kind: &Kind,
        part: ResourceOrSubresource,
        api_version: &str,
        (old, new): (&Value, &Value),
        compared: &CrossVersionChanges,
    ) -> Option<FieldChanges> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let other = self.kind(group, version, &kind.plural).ok()?;
        if other.strategy.converter().is_some() {
            return Some(compared.changes(api_version, (old, new)));
        }
        let converted = |object: &Value| {
            let mut object = object.clone();
            kind.to_storage(&mut object);
            other.from_storage(&mut object);
            object
        };
        Some(ManagedFieldsScope::new(other.as_ref(), part).changes(&converted(old), &converted(new)))
    }
}
