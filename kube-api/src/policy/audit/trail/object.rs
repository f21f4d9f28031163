//! Decodes request and response bodies for audit events.

use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use kube_api_http::body::LARGE_BODY_BYTES;
use kube_api_schema::decode::{MediaType, decode};
use kube_api_schema::nesting;
use serde_json::Value;

use crate::policy::audit::policy::RequestAuditConfig;
use crate::policy::audit::{Event, Level};

fn media_type(headers: &HeaderMap) -> Option<MediaType> {
    let header = headers.get(CONTENT_TYPE).and_then(|header| header.to_str().ok());
    MediaType::from_content_type(header.unwrap_or_default())
}

/// Runs `read` on a body, on the blocking thread pool if the body is large.
async fn read_body<T: Default + Send + 'static>(
    body: &Bytes,
    read: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> T {
    if body.len() < LARGE_BODY_BYTES {
        return read(body);
    }

    let body = body.clone();
    match tokio::task::spawn_blocking(move || read(&body)).await {
        Ok(value) => value,
        Err(error) => {
            tracing::error!(%error, "failed to decode body for audit event, recording the event without it");
            T::default()
        }
    }
}

/// Decodes a body. An invalid one is left out of the event, which is still recorded.
fn decode_value(body: &[u8], media: MediaType) -> Option<Value> {
    decode(body, media).ok().map(|decoded| decoded.value)
}

/// Decodes a response body, if possible. A response may be nested deeper than a request.
pub(super) async fn decode_response(headers: &HeaderMap, body: &Bytes) -> Option<Value> {
    let media = media_type(headers)?;
    read_body(body, move |body| match media {
        MediaType::Json if nesting::depth(body) > nesting::PARSER_LIMIT => nesting::parse(body).ok(),
        _ => decode_value(body, media),
    })
    .await
}

/// Removes `managedFields` from an object, list or table if the policy omits them.
pub(super) fn prepare_for_audit(mut object: Value, config: RequestAuditConfig) -> Value {
    if !config.omits_managed_fields {
        return object;
    }

    strip_managed_fields(&mut object);
    if let Some(Value::Array(items)) = object.get_mut("items") {
        for item in items {
            strip_managed_fields(item);
        }
    }
    if let Some(Value::Array(rows)) = object.get_mut("rows") {
        // Any object may have a field of this name, so a row need not be a table's.
        for row_object in rows.iter_mut().filter_map(|row| row.get_mut("object")) {
            strip_managed_fields(row_object);
        }
    }
    object
}

fn strip_managed_fields(object: &mut Value) {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.remove("managedFields");
    }
}

/// Adds a request body to the event of a resource request, if the audit level includes it.
pub(super) async fn record_request_body(
    event: &mut Event,
    headers: &HeaderMap,
    body: &Bytes,
    config: RequestAuditConfig,
) {
    if config.level < Level::Request || body.is_empty() || event.object_ref.is_none() {
        return;
    }
    let Some(media) = media_type(headers) else { return };
    let object = read_body(body, move |body| decode_value(body, media)).await;
    event.request_object = object.map(|object| prepare_for_audit(object, config));
}

#[cfg(test)]
mod tests {
    use http::Request;
    use jiff::Timestamp;
    use serde_json::json;

    use super::super::request_head;
    use super::*;
    use kube_api_http::request::RequestInfo;

    #[test]
    fn audit_keeps_rows_that_are_not_those_of_a_table() {
        let config =
            RequestAuditConfig { omits_managed_fields: true, ..RequestAuditConfig::new(Level::Request) };
        let object = json!({"rows": [1, "a", null, [], {"cells": []}]});

        assert_eq!(prepare_for_audit(object.clone(), config), object);
    }

    #[tokio::test]
    async fn audit_records_large_and_small_request_bodies_alike() {
        for (level, size) in
            [(Level::Request, 1), (Level::Request, LARGE_BODY_BYTES), (Level::Metadata, LARGE_BODY_BYTES)]
        {
            let request = Request::post("/api/v1/namespaces/a/configmaps");
            let request = request.header(CONTENT_TYPE, "application/json").body(()).unwrap();
            let (parts, ()) = request.into_parts();
            let info = RequestInfo::parse(&parts.method, parts.uri.path(), "").unwrap();
            let mut event = request_head::event("id", &parts, &info, Timestamp::UNIX_EPOCH);
            let object = json!({"metadata": {"name": "b"}, "data": {"c": "d".repeat(size)}});
            let config = RequestAuditConfig::new(level);
            record_request_body(&mut event, &parts.headers, &object.to_string().into(), config).await;
            assert!(event.request_object == (level == Level::Request).then_some(object), "{level:?} {size}");
        }
    }
}
