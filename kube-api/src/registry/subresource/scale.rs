//! The `scale` subresource: exposes a resource's replica count as an `autoscaling/v1` Scale.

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

pub(super) async fn handle(
    registry: &Registry,
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    input: SubresourceBody,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    let respond = |object: &Value, warnings| {
        let mut value = to_scale(&subject.kind, object);
        body_type.schema.coerce(&mut value);
        SubresourceResponse { value, created: false, warnings }
    };
    if let SubresourceBody::Empty = input {
        let current = registry.get(subject).await?.value(&subject.kind)?;
        if let Some(path) = missing_replicas(subject, &current) {
            return Err(Error::internal(format!("the spec replicas field {path:?} does not exist")));
        }
        return Ok(respond(&current, Vec::new()));
    }

    let write = ScaleWrite { registry, subject, body_type, input, options };
    let mut warnings = Vec::new();
    let make = |live: &LiveObject| write.scale(live, &mut warnings);
    let written =
        registry.guaranteed_update(subject, ResourceOrSubresource::MainResource, options, make).await?;
    warnings.extend_from_slice(&written.warnings);
    Ok(respond(&written.object(), warnings))
}

/// An update, patch or server-side apply of a Scale.
struct ScaleWrite<'w> {
    registry: &'w Registry,
    subject: &'w ResourceRequestContext,
    body_type: &'w ExpectedBodyKind<'w>,
    input: SubresourceBody,
    options: &'w WriteOptions,
}

impl ScaleWrite<'_> {
    /// Returns the scaled parent object, and sets `warnings`.
    fn scale(&self, live: &LiveObject, warnings: &mut Vec<String>) -> Result<SubmittedObject> {
        let versions = ApiVersions {
            kind: &self.subject.kind,
            served: &self.registry.catalog().kinds,
            scope: ManagedFieldsScope::unrestricted(self.body_type.schema.clone()),
            conversions: &live.conversions,
        };
        let managers = apply::managed_fields_of_scale(&live.managed_fields, &versions);
        let mut current = to_scale(&self.subject.kind, &live.object);
        self.body_type.schema.coerce(&mut current);

        warnings.clear();
        let mut submitted = match &self.input {
            SubresourceBody::Empty => current.clone().into(),
            SubresourceBody::Object(body) => body.clone().into(),
            SubresourceBody::Patch(PatchType::Apply, body) => {
                let config = ApplyConfiguration::decode(self.body_type, body, self.options)?;
                warnings.extend(config.warnings);
                self.apply((&current, &managers), &config.value, &versions)?
            }
            SubresourceBody::Patch(patch_type, patch) => {
                apply_patch(self.body_type, &self.subject.name, &current, *patch_type, patch)?
            }
        };
        self.require_replicas(&live.object, &submitted.object)?;

        let applied = submitted.managed_fields.take();
        let (desired, schema_warnings) = check_body(self.subject, self.body_type, submitted, self.options)?;
        warnings.extend(schema_warnings);
        validate_scale_metadata(&self.subject.kind, &desired)?;
        let object = with_replicas(self.subject, self.body_type, &live.object, &desired)?;

        if missing_replicas(self.subject, &live.object).is_some() {
            // Any count changes an unset one, even zero, which a Scale omits.
            set_replicas(&mut current, "/spec/replicas", -1);
        }

        let managers = applied.unwrap_or_else(|| {
            let manager = self.manager(ManagedFieldsOperation::Update);
            apply::managed_fields_after_update(&managers, (&current, &desired), &versions, &manager)
        });
        let managed_fields = apply::managed_fields_after_scale(&live.managed_fields, &managers, &versions);
        Ok(SubmittedObject { managed_fields: Some(managed_fields), ..object.into() })
    }

    fn apply(
        &self,
        live: (&Value, &str),
        config: &Value,
        versions: &ApiVersions<'_>,
    ) -> Result<SubmittedObject> {
        let manager = self.manager(ManagedFieldsOperation::Apply);
        let applied = apply::apply(Some(live), config, versions, &manager, self.options.force)
            .map_err(|refusal| apply_error(self.subject, config, refusal))?;
        Ok(SubmittedObject { managed_fields: Some(applied.managed_fields), ..applied.object.into() })
    }

    fn manager(&self, operation: ManagedFieldsOperation) -> FieldManager<'_> {
        let manager = self.registry.field_writer(self.subject, self.options, operation);
        FieldManager { api_version: self.body_type.api_version(), ..manager }
    }

    /// Refuses a patch that would turn an unset replica count into zero without saying so.
    fn require_replicas(&self, parent: &Value, scale: &Value) -> Result<()> {
        let is_omitted =
            matches!(self.input, SubresourceBody::Patch(..)) && scale.at("/spec/replicas").is_none();
        match missing_replicas(self.subject, parent).filter(|_| is_omitted) {
            Some(path) => {
                Err(Error::bad_request(format!("the spec replicas field {path:?} cannot be empty")))
            }
            None => Ok(()),
        }
    }
}

/// Returns the path of a custom resource's replica count, if it is unset.
fn missing_replicas(subject: &ResourceRequestContext, parent: &Value) -> Option<String> {
    subject.kind.rules.crd_versions()?;
    let pointer = &subject.kind.scale.spec;
    parent.pointer(pointer).is_none().then(|| pointer.replace('/', "."))
}

/// Returns the parent object with the Scale's replica count and preconditions.
fn with_replicas(
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    current: &Value,
    desired: &Value,
) -> Result<Value> {
    let count = desired.at("/spec/replicas").and_then(Value::as_i64).unwrap_or(0);
    if count < 0 {
        let error = FieldError::invalid("spec.replicas", count, "must be greater than or equal to 0");
        body_type.fail_if_invalid(&subject.name, vec![error])?;
    }
    let mut object = with_scale(&subject.kind, current, desired);
    let metadata = field_mut(&mut object, "metadata");
    for key in ["resourceVersion", "uid"] {
        let given = meta(desired, key);
        if !given.is_empty() {
            metadata.insert(key.to_owned(), given.into());
        }
    }
    Ok(object)
}
