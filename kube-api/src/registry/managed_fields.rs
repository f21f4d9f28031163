//! Maintains `managedFields` on writes.

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::{
    ApiVersions, Conversions, FieldManager, FieldManagers, ManagedFieldsOperation, ManagedFieldsScope,
    managed_fields_after_create, managed_fields_after_update,
};
use kube_api_kinds::kinds::ResourceOrSubresource;
use serde_json::Value;

use super::{Registry, ResourceRequestContext};

impl Registry {
    /// Describes the field manager of a write.
    pub(super) fn field_manager<'w>(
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

    /// Returns the `managedFields` of a new object, in which its creator owns every field. `client_managers` are
    /// the entries that the client has submitted.
    pub(super) fn initial_managed_fields(
        &self,
        subject: &ResourceRequestContext,
        object: &Value,
        client_managers: FieldManagers,
        options: &WriteOptions,
    ) -> String {
        let manager = self.field_manager(subject, options, ManagedFieldsOperation::Update);
        managed_fields_after_create(client_managers, object, &subject.kind, &manager)
    }

    /// Returns what `managed_fields` become when an update turns `old` into `new`.
    pub(super) async fn updated_managed_fields(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        options: &WriteOptions,
        managed_fields: &str,
        old: &Value,
        new: &Value,
    ) -> String {
        let manager = self.field_manager(subject, options, ManagedFieldsOperation::Update);
        let versions = ApiVersions {
            kind: &subject.kind,
            served: &self.catalog().kinds,
            scope: ManagedFieldsScope::new(&subject.kind, part),
            conversions: &Conversions::default(),
        };

        // The computation cannot wait for a conversion webhook. It notes the conversion that it lacks, and is
        // repeated once that is done.
        loop {
            let updated = managed_fields_after_update(managed_fields, old, new, &versions, &manager);
            match versions.conversions.resolve(&subject.kind, &*self.reader).await {
                Ok(true) => continue,
                Ok(false) => return updated,
                Err(error) => {
                    // The write still succeeds, and fields are matched by name across versions.
                    tracing::debug!(object = %subject.target(), %error, "updating managedFields without conversion");
                    return updated;
                }
            }
        }
    }
}
