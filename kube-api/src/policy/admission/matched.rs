//! Objects as a webhook or policy sees them: in the version that its rules name, and as what the client sent to a subresource.

use std::sync::Arc;

use kube_api_kinds::convert;
use kube_api_kinds::kinds::Kind;
use kube_api_kinds::kinds::scale;
use kube_api_schema::budget;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::schema::{FieldValidation, SchemaRef};
use serde_json::Value;

use super::matching::Write;

/// The kind as which a write matches, if that is not its own: another version of it.
#[derive(Debug, Clone)]
pub(super) struct Matched(pub(super) Option<Arc<Kind>>);

impl Matched {
    /// The kind that rules matched.
    pub(super) fn kind<'k>(&'k self, own: &'k Kind) -> &'k Kind {
        self.0.as_deref().unwrap_or(own)
    }

    /// That of what [`Matched::convert`] shows.
    pub(super) fn schema(&self, write: &Write<'_>) -> SchemaRef {
        let kind = self.kind(write.review.kind);
        part_schema(write).or_else(|| kind.strategy.merged_as()).unwrap_or_else(|| kind.schema.clone())
    }

    /// An object of a write as it is shown; nothing stays nothing.
    pub(super) async fn convert(&self, write: &Write<'_>, object: Option<&Value>) -> Result<Value> {
        let own = write.review.kind;
        match (&self.0, object) {
            (_, Some(object)) if write.review.subresource == "scale" => Ok(scale::scale(own, object)),
            (Some(other), Some(object)) => convert::between(own, other, object.clone(), write.lookup).await,
            _ => Ok(object.cloned().unwrap_or_default()),
        }
    }

    /// The way back for what was changed outside: in the shape of the write's own kind, with defaults.
    pub(super) async fn restore(&self, write: &Write<'_>, mut object: Value) -> Result<Value> {
        let (own, part) = (write.review.kind, part_schema(write));
        if let (Some(other), None) = (&self.0, &part) {
            object = convert::between(other, own, object, write.lookup).await?;
        }
        let schema = part.as_ref().unwrap_or(&own.schema);
        let checked = budget::growing(|| schema.check(&mut object, &[], FieldValidation::Ignore))?;
        checked.map_err(|error| Error::internal(error.for_kind(&own.kind, &own.version)))?;
        if write.review.subresource == "scale" {
            return Ok(scale::scaled(own, write.object.unwrap_or_default(), &object));
        }
        if part.is_none() {
            own.strategy.prune(&mut object);
            budget::growing(|| own.default(&mut object))?;
        }
        Ok(object)
    }
}

/// That of a subresource which takes objects of its own.
fn part_schema(write: &Write<'_>) -> Option<SchemaRef> {
    let kind = write.review.kind;
    kind.subresource(write.review.subresource).filter(|part| part.kind != kind.kind)?.schema(kind.level())
}
