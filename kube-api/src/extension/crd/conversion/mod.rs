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
use kube_api_kinds::crd::definition::items;
use kube_api_kinds::crd::pruning;
use kube_api_kinds::crd::structural_schema::StructuralSchema;
use kube_api_kinds::crd::structural_schema::VersionSchemas;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use crate::net::outbound::{OutboundClient, OutboundTarget};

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
    /// The `ConversionReview` version sent to the webhook: `v1` or `v1beta1`.
    review_version: Option<&'static str>,
    client: Result<OutboundClient, String>,
}

/// The converter of a CRD, if it has a conversion webhook.
pub(super) fn webhook(crd: &Value, schemas: &VersionSchemas) -> Option<Arc<dyn Converter>> {
    Some(Arc::new(WebhookConverter::new(crd, schemas)?))
}

impl WebhookConverter {
    /// Creates the converter from `spec.conversion`, or returns `None` if the strategy is not `Webhook`.
    pub(super) fn new(crd: &Value, schemas: &VersionSchemas) -> Option<Self> {
        let conversion = crd.at("/spec/conversion")?;
        if text(conversion, "/strategy") != "Webhook" {
            return None;
        }
        let mut versions = items(conversion, "/webhook/conversionReviewVersions").iter();
        let supported =
            |version: &Value| ["v1", "v1beta1"].into_iter().find(|supported| version == supported);
        let config = conversion.at("/webhook/clientConfig").unwrap_or(&Value::Null);
        Some(Self {
            crd_name: text(crd, "/metadata/name").to_owned(),
            schemas: schemas.clone(),
            review_version: versions.find_map(supported),
            client: OutboundTarget::new(&without_blank_ca_bundle(config))
                .map(OutboundClient::new)
                .map_err(|error| error.to_string()),
        })
    }

    fn schema(&self, version: &str, direction: &str) -> Result<&StructuralSchema> {
        let unknown = || format!("request to convert CR {direction} an invalid group/version: {version}");
        self.schemas.get(version).map(Arc::as_ref).ok_or_else(|| Error::Conversion(unknown()))
    }

    /// Calls the webhook for one batch of objects, none of which is in `version` yet, and validates the results.
    async fn convert_batch(
        &self,
        objects: &[&Value],
        version: &str,
        lookup: &dyn Lookup,
    ) -> Result<Vec<Value>> {
        let kind = objects.first().map_or_else(String::new, |object| {
            format!("{}, Kind={}", text(object, "/apiVersion"), text(object, "/kind"))
        });
        let failed = |reason| Error::Conversion(format!("conversion webhook for {kind} failed: {reason}"));
        let results = self.call_webhook(objects, version, lookup).await.map_err(failed)?;
        let returned = |what| Error::Conversion(format!("conversion webhook for {kind} returned {what}"));
        if results.len() != objects.len() {
            return Err(returned(format!("{} objects, expected {}", results.len(), objects.len())));
        }
        let pairs = objects.iter().zip(results).enumerate();
        let accepted = pairs.map(|(index, (object, converted))| {
            let accepted = validate::validate_converted(object, converted, version);
            accepted.map_err(|error| returned(error.message(index, objects.len())))
        });
        accepted.collect()
    }

    async fn call_webhook(
        &self,
        objects: &[&Value],
        version: &str,
        lookup: &dyn Lookup,
    ) -> Result<Vec<Value>, String> {
        let review = self.review_version.ok_or("no supported conversion review versions")?;
        let client = self.client.as_ref().map_err(Clone::clone)?;
        let uid = uuid::Uuid::new_v4().to_string();
        let request = review::encode_request(review, &uid, version, objects);
        let span = kube_shared_telemetry::trace::Span::child("Call conversion webhook")
            .with("custom-resource-definition", &self.crd_name)
            .with("desired-api-version", version)
            .with_number("object-count", objects.len().try_into().unwrap_or_default())
            .with("UID", &uid);
        let response = span
            .instrument(client.post(lookup, request.into(), TIMEOUT))
            .await
            .map_err(|error| error.to_string())?;
        review::status_error(response.status).map_or(Ok(()), Err)?;
        review::decode_response(review, &uid, &response.body)
    }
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
    let mut bytes = 0;
    let fits = |object: &&&Value| {
        bytes += object.to_string().len();
        bytes <= MAX_BATCH_BYTES
    };
    objects.iter().take(MAX_BATCH_OBJECTS).take_while(fits).count().max(1)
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
        let needs_conversion = |object: &&Value| text(object, "/apiVersion") != version;
        let to_convert: Vec<&Value> = objects.iter().filter(needs_conversion).collect();
        let mut rest = to_convert.as_slice();
        let mut converted = Vec::with_capacity(to_convert.len());
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(batch_len(rest));
            converted.extend(self.convert_batch(batch, version, lookup).await?);
            rest = later;
        }
        let mut converted = converted.into_iter();
        for object in objects.iter_mut().filter(|object| needs_conversion(&&**object)) {
            *object = converted.next().unwrap_or_default();
            pruning::prune(target_schema, object);
        }
        Ok(objects)
    }

    async fn convert_verbatim(&self, object: Value, version: &str, lookup: &dyn Lookup) -> Result<Value> {
        if text(&object, "/apiVersion") == version {
            return Ok(object);
        }
        Ok(self.convert_batch(&[&object], version, lookup).await?.pop().unwrap_or_default())
    }
}
