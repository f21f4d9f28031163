//! Converts objects to the form that a webhook or policy sees: the API version that its rules matched, and
//! the subresource's own kind.

use std::sync::Arc;

use kube_api_kinds::convert;
use kube_api_kinds::kinds::scale;
use kube_api_kinds::kinds::{Kind, schema_of_subresource};
use kube_api_schema::budget;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::schema::{FieldValidation, SchemaRef};
use serde_json::Value;

use super::Review;
use super::matching::AdmissionAttributes;

/// The API version in which a request matched a webhook's or policy's rules.
#[derive(Debug, Clone)]
pub(super) enum MatchedApiVersion {
    /// The request's own version.
    Requested,
    /// Another version of the same resource, which `matchPolicy: Equivalent` allows.
    Equivalent(Arc<Kind>),
}

impl MatchedApiVersion {
    /// Returns the kind in the API version that the webhook's or policy's rules matched.
    pub(super) fn kind<'k>(&'k self, request_kind: &'k Kind) -> &'k Kind {
        match self {
            Self::Requested => request_kind,
            Self::Equivalent(kind) => kind,
        }
    }

    /// Returns the schema of the objects that [`MatchedApiVersion::convert`] produces.
    pub(super) fn schema(&self, attrs: &AdmissionAttributes<'_>) -> SchemaRef {
        let kind = self.kind(attrs.review.kind);
        subresource_schema(attrs).or_else(|| kind.rules.merged_as()).unwrap_or_else(|| kind.schema.clone())
    }

    /// Converts a request's object to the matched version. A missing object becomes `null`.
    pub(super) async fn convert(
        &self,
        attrs: &AdmissionAttributes<'_>,
        object: Option<&Value>,
    ) -> Result<Value> {
        let Some(object) = object else { return Ok(Value::Null) };
        let request_kind = attrs.review.kind;
        if attrs.review.subresource == "scale" {
            // A count of zero stays in the Scale, so that a policy can compare it.
            return Ok(scale::to_scale(request_kind, object));
        }

        match self {
            Self::Requested => Ok(object.clone()),
            Self::Equivalent(kind) => {
                convert::convert_between(request_kind, kind, object.clone(), attrs.lookup).await
            }
        }
    }

    /// Converts an object mutated by a webhook or policy back to the request's own kind, then prunes and
    /// defaults it. A custom resource keeps its unknown fields for later webhooks, until [`prune_custom_resource`].
    pub(super) async fn convert_back(
        &self,
        attrs: &AdmissionAttributes<'_>,
        mut object: Value,
    ) -> Result<Value> {
        let request_kind = attrs.review.kind;
        let sub_schema = subresource_schema(attrs);
        if let Self::Equivalent(matched_kind) = self
            && sub_schema.is_none()
        {
            object = convert::convert_between(matched_kind, request_kind, object, attrs.lookup).await?;
        }

        // The client's object has passed this check, so a failure is the mutation's fault and an internal error.
        let schema = sub_schema.as_ref().unwrap_or(&request_kind.schema);
        let checked =
            budget::with_default_budget(|| schema.check(&mut object, &[], FieldValidation::Ignore))?;
        if let Err(error) = checked {
            return Err(Error::internal(error.for_kind(&request_kind.kind, &request_kind.version)));
        }

        // The chain works on the parent object, so the mutated Scale is applied to that.
        if attrs.review.subresource == "scale" {
            scale::validate_scale_metadata(request_kind, &object)?;
            return Ok(scale::with_scale(request_kind, attrs.object.unwrap_or_default(), &object));
        }

        if sub_schema.is_none() {
            if request_kind.rules.crd_versions().is_none() {
                request_kind.rules.prune(&mut object);
            }
            budget::with_default_budget(|| request_kind.default(&mut object))?;
        }
        Ok(object)
    }
}

/// Removes the unknown fields that mutating admission added to a custom resource.
pub(super) fn prune_custom_resource(review: &Review<'_>, object: &mut Value) -> Result<()> {
    if review.kind.rules.crd_versions().is_some() && review.subresource != "scale" {
        review.kind.rules.prune(object);
        budget::with_default_budget(|| review.kind.default(object))?;
    }
    Ok(())
}

/// Returns the schema of the request's subresource, if that has its own kind.
fn subresource_schema(attrs: &AdmissionAttributes<'_>) -> Option<SchemaRef> {
    let kind = attrs.review.kind;
    let subresource =
        kind.subresource(attrs.review.subresource).filter(|subresource| subresource.kind != kind.kind)?;
    schema_of_subresource(subresource, kind.level())
}
