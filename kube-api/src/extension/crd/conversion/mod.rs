//! CRD conversion webhooks (`conversion.strategy: Webhook`).
//!
//! An object is first pruned and defaulted with the schema of its current version. Objects that are needed in
//! another version are sent to the webhook in batches. Each result keeps its original metadata, except for
//! labels and annotations, and is pruned with the target version's schema. A response that upstream would
//! reject fails with upstream's error message.

mod review;
mod validate;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_kinds::convert::Converter;
use kube_api_kinds::crd::pruning;
use kube_api_kinds::crd::structural_schema::{StructuralSchema, VersionSchemas};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, text};
use kube_shared_telemetry::trace::Span;
use serde_json::Value;

use crate::net::outbound::{OutboundClient, OutboundTarget, RequestError, TargetError};
use review::{ResponseError, ReviewVersion};

/// The timeout for one conversion webhook request.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of objects and the approximate number of bytes per request, which keep the response
/// within the size limit.
const MAX_BATCH_OBJECTS: usize = 500;
const MAX_BATCH_BYTES: usize = 1024 * 1024;

/// Converts custom resources between versions by calling the CRD's conversion webhook.
#[derive(Debug)]
pub(super) struct WebhookConverter {
    crd_name: String,
    schemas: VersionSchemas,
    /// The first of the webhook's `conversionReviewVersions` that is supported.
    review_version: Option<ReviewVersion>,
    /// The client, or the error that every call fails with.
    client: Result<OutboundClient, Arc<TargetError>>,
}

/// A call of the webhook has failed.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("no supported conversion review versions")]
    NoReviewVersion,
    #[error(transparent)]
    ClientConfig(Arc<TargetError>),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Response(#[from] ResponseError),
}

/// The converter of a CRD, if it has a conversion webhook.
pub(super) fn webhook(crd: &Value, schemas: &VersionSchemas) -> Option<Arc<dyn Converter>> {
    Some(Arc::new(WebhookConverter::new(crd, schemas)?))
}

impl WebhookConverter {
    /// Creates the converter from `spec.conversion`, or returns `None` if the strategy is not `Webhook`.
    pub(super) fn new(crd: &Value, schemas: &VersionSchemas) -> Option<Self> {
        let conversion = &crd["spec"]["conversion"];
        if text(conversion, "/strategy") != "Webhook" {
            return None;
        }

        let review_version = list(conversion, "/webhook/conversionReviewVersions")
            .iter()
            .filter_map(Value::as_str)
            .find_map(ReviewVersion::parse);
        let client_config = without_blank_ca_bundle(&conversion["webhook"]["clientConfig"]);
        Some(Self {
            crd_name: text(crd, "/metadata/name").to_owned(),
            schemas: schemas.clone(),
            review_version,
            client: OutboundTarget::new(&client_config).map(OutboundClient::new).map_err(Arc::new),
        })
    }

    /// Returns the schema of a version. `direction` is `from` or `to`, for the error message.
    fn schema(&self, version: &str, direction: &str) -> Result<&StructuralSchema> {
        self.schemas.get(version).map(Arc::as_ref).ok_or_else(|| {
            Error::Conversion(format!(
                "request to convert CR {direction} an invalid group/version: {version}"
            ))
        })
    }

    /// Calls the webhook for one batch of objects, none of which is in `version` yet, and validates the results.
    async fn convert_batch(
        &self,
        objects: &[&Value],
        version: &str,
        lookup: &dyn Lookup,
    ) -> Result<Vec<Value>> {
        let results = self
            .call_webhook(objects, version, lookup)
            .await
            .map_err(|error| batch_error(objects, &format!("failed: {error}")))?;
        if results.len() != objects.len() {
            let outcome = format!("returned {} objects, expected {}", results.len(), objects.len());
            return Err(batch_error(objects, &outcome));
        }

        let mut accepted = Vec::with_capacity(results.len());
        for (index, (original, converted)) in objects.iter().zip(results).enumerate() {
            match validate::validate_converted(original, converted, version) {
                Ok(converted) => accepted.push(converted),
                Err(error) => {
                    let outcome = format!("returned {}", error.message(index, objects.len()));
                    return Err(batch_error(objects, &outcome));
                }
            }
        }
        Ok(accepted)
    }

    async fn call_webhook(
        &self,
        objects: &[&Value],
        version: &str,
        lookup: &dyn Lookup,
    ) -> Result<Vec<Value>, CallError> {
        let review_version = self.review_version.ok_or(CallError::NoReviewVersion)?;
        let client = self.client.as_ref().map_err(|error| CallError::ClientConfig(Arc::clone(error)))?;

        let uid = uuid::Uuid::new_v4().to_string();
        let request = review::encode_request(review_version, &uid, version, objects);
        let span = Span::child("Call conversion webhook")
            .with("custom-resource-definition", &self.crd_name)
            .with("desired-api-version", version)
            .with_number("object-count", objects.len().try_into().unwrap_or_default())
            .with("UID", &uid);
        let response = span.instrument(client.post(lookup, request.into(), TIMEOUT)).await?;

        review::check_status(response.status)?;
        Ok(review::decode_response(review_version, &uid, &response.body)?)
    }
}

#[async_trait]
impl Converter for WebhookConverter {
    async fn convert(
        &self,
        mut objects: Vec<Value>,
        version: &str,
        lookup: &dyn Lookup,
    ) -> Result<Vec<Value>> {
        let target_schema = self.schema(version, "to")?;
        for object in &mut objects {
            let source_schema = self.schema(text(object, "/apiVersion"), "from")?;
            pruning::prune(source_schema, object);
            pruning::apply_defaults(source_schema, object);
        }

        let to_convert: Vec<&Value> =
            objects.iter().filter(|object| !is_in_version(object, version)).collect();
        let mut rest = to_convert.as_slice();
        let mut converted = Vec::with_capacity(to_convert.len());
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(batch_len(rest));
            converted.extend(self.convert_batch(batch, version, lookup).await?);
            rest = later;
        }

        // Each batch has one result for each object, in the same order.
        let originals = objects.iter_mut().filter(|object| !is_in_version(object, version));
        for (object, result) in originals.zip(converted) {
            *object = result;
            pruning::prune(target_schema, object);
        }
        Ok(objects)
    }

    async fn convert_verbatim(&self, object: Value, version: &str, lookup: &dyn Lookup) -> Result<Value> {
        if is_in_version(&object, version) {
            return Ok(object);
        }
        Ok(self.convert_batch(&[&object], version, lookup).await?.pop().unwrap_or_default())
    }
}

fn is_in_version(object: &Value, version: &str) -> bool {
    text(object, "/apiVersion") == version
}

/// Builds the error for a batch, which is named after the type of its first object.
fn batch_error(objects: &[&Value], outcome: &str) -> Error {
    let kind = objects
        .first()
        .map_or_default(|object| format!("{}, Kind={}", text(object, "/apiVersion"), text(object, "/kind")));
    Error::Conversion(format!("conversion webhook for {kind} {outcome}"))
}

/// Removes a `caBundle` that contains only whitespace.
fn without_blank_ca_bundle(config: &Value) -> Value {
    use base64::Engine;
    let mut config = config.clone();
    let bundle = base64::engine::general_purpose::STANDARD.decode(text(&config, "/caBundle"));
    if bundle.is_ok_and(|bundle| bundle.trim_ascii().is_empty())
        && let Some(config) = config.as_object_mut()
    {
        config.remove("caBundle");
    }
    config
}

/// Returns how many leading objects fit in one request, and at least one.
fn batch_len(objects: &[&Value]) -> usize {
    let mut count = 0;
    let mut bytes = 0;
    for object in objects.iter().take(MAX_BATCH_OBJECTS) {
        bytes += object.to_string().len();
        if bytes > MAX_BATCH_BYTES {
            break;
        }
        count += 1;
    }
    count.max(1)
}
