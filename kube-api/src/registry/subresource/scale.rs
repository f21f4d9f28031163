//! The `scale` subresource: exposes a resource's replica count as an `autoscaling/v1` Scale.
//!
//! A Scale is not stored. A write derives one from the parent object, edits it, and copies the replica count and
//! its field managers back into the parent, which is then updated as usual.

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::{
    self, ApiVersions, FieldManager, LiveObject, ManagedFieldsOperation, ManagedFieldsScope,
};
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_kinds::kinds::scale::{set_replicas, to_scale, validate_scale_metadata, with_scale};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, meta};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{SubresourceBody, SubresourceResponse, check_body};
use crate::registry::apply::apply_error;
use crate::registry::{
    ApplyConfiguration, ExpectedBodyKind, PatchType, Registry, ResourceRequestContext, SubmittedObject,
    apply_patch,
};

/// Stands in for an unset replica count when field ownership is computed. It differs from every valid count, so
/// that even a write of zero, which a Scale omits, counts as a change.
const UNSET_REPLICAS: i64 = -1;

/// Reads or writes the Scale of an object.
pub(super) async fn handle(
    registry: &Registry,
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    body: SubresourceBody,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    if matches!(body, SubresourceBody::Empty) {
        let parent = registry.get(subject).await?.value(&subject.kind)?;
        if let Some(path) = missing_replicas(subject, &parent) {
            return Err(Error::internal(format!("the spec replicas field {path:?} does not exist")));
        }
        let value = scale_of(subject, body_type, &parent);
        return Ok(SubresourceResponse { value, created: false, warnings: Vec::new() });
    }

    let write = ScaleWrite { registry, subject, body_type, body, options };
    let mut warnings = Vec::new();
    let written = registry
        .guaranteed_update(subject, ResourceOrSubresource::MainResource, options, |live| {
            // Only the warnings of the last attempt count.
            warnings.clear();
            write.scaled_parent(live, &mut warnings)
        })
        .await?;
    warnings.extend_from_slice(&written.warnings);

    let value = scale_of(subject, body_type, &written.object());
    Ok(SubresourceResponse { value, created: false, warnings })
}

/// An update, patch or server-side apply of a Scale.
struct ScaleWrite<'w> {
    registry: &'w Registry,
    subject: &'w ResourceRequestContext,
    body_type: &'w ExpectedBodyKind<'w>,
    body: SubresourceBody,
    options: &'w WriteOptions,
}

impl ScaleWrite<'_> {
    /// Returns the parent object with the new replica count, and adds the body's warnings to `warnings`.
    fn scaled_parent(&self, live: &LiveObject, warnings: &mut Vec<String>) -> Result<SubmittedObject> {
        let versions = ApiVersions {
            kind: &self.subject.kind,
            served: &self.registry.catalog().kinds,
            scope: ManagedFieldsScope::unrestricted(self.body_type.schema.clone()),
            conversions: &live.conversions,
        };
        let managers = apply::managed_fields_of_scale(&live.managed_fields, &versions);
        let mut current = scale_of(self.subject, self.body_type, &live.object);

        let mut submitted = match &self.body {
            SubresourceBody::Empty => current.clone().into(),
            SubresourceBody::Object(body) => body.clone().into(),
            SubresourceBody::Patch(PatchType::Apply, body) => {
                let config = ApplyConfiguration::decode(self.body_type, body, self.options)?;
                warnings.extend(config.warnings);
                self.apply(&current, &managers, &config.value, &versions)?
            }
            SubresourceBody::Patch(patch_type, patch) => {
                apply_patch(self.body_type, &self.subject.name, &current, *patch_type, patch)?
            }
        };
        self.require_replicas(&live.object, &submitted.object)?;

        let applied_managers = submitted.managed_fields.take();
        let (desired, schema_warnings) = check_body(self.subject, self.body_type, submitted, self.options)?;
        warnings.extend(schema_warnings);
        validate_scale_metadata(&self.subject.kind, &desired)?;
        let parent = with_replicas(self.subject, self.body_type, &live.object, &desired)?;

        if missing_replicas(self.subject, &live.object).is_some() {
            set_replicas(&mut current, "/spec/replicas", UNSET_REPLICAS);
        }

        let managers = match applied_managers {
            Some(managers) => managers,
            None => {
                let manager = self.manager(ManagedFieldsOperation::Update);
                apply::managed_fields_after_update(&managers, &current, &desired, &versions, &manager)
            }
        };
        let managed_fields = apply::managed_fields_after_scale(&live.managed_fields, &managers, &versions);
        Ok(SubmittedObject { managed_fields: Some(managed_fields), ..parent.into() })
    }

    /// Merges an apply configuration into the current Scale, whose `managedFields` are `managers`.
    fn apply(
        &self,
        current: &Value,
        managers: &str,
        config: &Value,
        versions: &ApiVersions<'_>,
    ) -> Result<SubmittedObject> {
        let manager = self.manager(ManagedFieldsOperation::Apply);
        let applied = apply::apply(Some((current, managers)), config, versions, &manager, self.options.force)
            .map_err(|error| apply_error(self.subject, config, error))?;
        Ok(SubmittedObject { managed_fields: Some(applied.managed_fields), ..applied.object.into() })
    }

    fn manager(&self, operation: ManagedFieldsOperation) -> FieldManager<'_> {
        let manager = self.registry.field_manager(self.subject, self.options, operation);
        FieldManager { api_version: self.body_type.api_version(), ..manager }
    }

    /// Refuses a patch that would turn an unset replica count into zero without saying so.
    fn require_replicas(&self, parent: &Value, scale: &Value) -> Result<()> {
        let is_patch = matches!(self.body, SubresourceBody::Patch(..));
        if is_patch
            && scale.at("/spec/replicas").is_none()
            && let Some(path) = missing_replicas(self.subject, parent)
        {
            return Err(Error::bad_request(format!("the spec replicas field {path:?} cannot be empty")));
        }
        Ok(())
    }
}

/// Returns the Scale of a parent object, normalized by the Scale's schema.
fn scale_of(subject: &ResourceRequestContext, body_type: &ExpectedBodyKind<'_>, parent: &Value) -> Value {
    let mut scale = to_scale(&subject.kind, parent);
    body_type.schema.coerce(&mut scale);
    scale
}

/// Returns the path of a custom resource's replica count, if it is unset.
fn missing_replicas(subject: &ResourceRequestContext, parent: &Value) -> Option<String> {
    let is_custom_resource = subject.kind.rules.crd_versions().is_some();
    let pointer = &subject.kind.scale.spec;
    if !is_custom_resource || parent.pointer(pointer).is_some() {
        return None;
    }
    Some(pointer.replace('/', "."))
}

/// Returns the parent object with the Scale's replica count and preconditions.
fn with_replicas(
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    parent: &Value,
    scale: &Value,
) -> Result<Value> {
    let count = scale.at("/spec/replicas").and_then(Value::as_i64).unwrap_or(0);
    if count < 0 {
        let error = FieldError::invalid("spec.replicas", count, "must be greater than or equal to 0");
        return Err(body_type.invalid_error(&subject.name, vec![error]));
    }

    // The update of the parent checks the preconditions.
    let mut scaled = with_scale(&subject.kind, parent, scale);
    let metadata = field_mut(&mut scaled, "metadata");
    for key in ["resourceVersion", "uid"] {
        let precondition = meta(scale, key);
        if !precondition.is_empty() {
            metadata.insert(key.to_owned(), precondition.into());
        }
    }
    Ok(scaled)
}
