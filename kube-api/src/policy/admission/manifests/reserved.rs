//! Keeps the names of manifests out of the API.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::super::webhook::is_exempt;
use super::super::{Admission, Operation, Review};
use super::NAME_SUFFIX;

/// Rejects new webhook configurations, policies and bindings that could be mistaken for manifests. Upstream does this
/// in validation, so the plugin cannot be disabled.
#[derive(Debug)]
pub(in crate::policy::admission) struct ReservedNames;

#[async_trait]
impl Admission for ReservedNames {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.operation == Operation::Create && is_exempt(review) && review.name.ends_with(NAME_SUFFIX)
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        _object: Option<&Value>,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let detail = format!(
            "names ending with {NAME_SUFFIX:?} are reserved for static manifest-based configurations and cannot be managed via the API"
        );
        Err(review.invalid(FieldError::invalid("metadata.name", review.name, detail)))
    }
}
