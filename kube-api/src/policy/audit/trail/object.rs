//! Bodies as events show them.

use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use kube_api_schema::decode::{MediaType, decode};
use kube_api_schema::nesting;
use kube_api_schema::object::meta_mut;
use kube_api_storage::body::HEAVY;
use serde::Deserialize;
use serde_json::Value;

use crate::policy::audit::policy::Scope;
use crate::policy::audit::{Event, Level};

fn media(headers: &HeaderMap) -> Option<MediaType> {
    let header = headers.get(CONTENT_TYPE).and_then(|header| header.to_str().ok());
    MediaType::from_content_type(header.unwrap_or_default())
}

/// Reads a body; a large one on a thread that serves nobody.
async fn reading<T: Default + Send + 'static>(
    body: &Bytes,
    read: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> T {
    if body.len() < HEAVY {
        return read(body);
    }
    let body = body.clone();
    let done = tokio::task::spawn_blocking(move || read(&body)).await;
    done.inspect_err(|error| tracing::error!(%error, "failed to decode body for audit event"))
        .unwrap_or_default()
}

fn value(body: &[u8], media: MediaType) -> Option<Value> {
    decode(body, media).ok().map(|decoded| decoded.value)
}

/// A response body as a value, if it is one. It may be nested deeper than a request.
pub(super) async fn decoded(headers: &HeaderMap, body: &Bytes) -> Option<Value> {
    let media = media(headers)?;
    reading(body, move |body| match media {
        MediaType::Json if nesting::depth(body) > nesting::PARSER_LIMIT => nesting::parse(body).ok(),
        _ => value(body, media),
    })
    .await
}

/// A value without who owns its fields, if that is not wanted.
pub(super) fn shown(mut object: Value, omits_managed_fields: bool) -> Value {
    if !omits_managed_fields {
        return object;
    }
    forget_owners(&mut object);
    for key in ["items", "rows"] {
        for item in object.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten() {
            forget_owners(if key == "rows" { &mut item["object"] } else { item });
        }
    }
    object
}

fn forget_owners(object: &mut Value) {
    if object.get("metadata").is_some_and(Value::is_object) {
        meta_mut(object).map(|metadata| metadata.remove("managedFields"));
    }
}

/// What a body says about which object it is.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Identity {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Identified {
    metadata: Option<Identity>,
}

/// Takes over a request's body as far as its event tells of it.
pub(super) async fn asked(event: &mut Event, headers: &HeaderMap, body: &Bytes, scope: Scope) {
    let writes = matches!(event.verb.as_str(), "create" | "update");
    let is_told = writes || scope.level >= Level::Request;
    if body.is_empty() || event.object_ref.is_none() || !is_told {
        return;
    }
    let Some(media) = media(headers) else { return };
    let (identity, object) = reading(body, move |body| told(body, media, scope)).await;
    if let Some(identity) = identity.filter(|_| writes) {
        identify(event, identity);
    }
    event.request_object = object;
}

/// Which object a body is about, and all of it if that is wanted.
fn told(body: &[u8], media: MediaType, scope: Scope) -> (Option<Identity>, Option<Value>) {
    let whole = scope.level >= Level::Request;
    let (identified, object) = if whole || media != MediaType::Json {
        let object = value(body, media);
        (object.as_ref().and_then(|object| Identified::deserialize(object).ok()), object)
    } else {
        // The name is all that is needed, so nothing else is kept.
        (serde_json::from_slice::<Identified>(body).ok(), None)
    };
    let object = object.filter(|_| whole).map(|object| shown(object, scope.omits_managed_fields));
    (identified.and_then(|object| object.metadata), object)
}

fn identify(event: &mut Event, identity: Identity) {
    let Some(target) = &mut event.object_ref else { return };
    let given = [
        (&mut target.name, identity.name),
        (&mut target.namespace, identity.namespace),
        (&mut target.uid, identity.uid),
        (&mut target.resource_version, identity.resource_version),
    ];
    for (known, given) in given {
        if known.is_empty() {
            *known = given.unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use jiff::Timestamp;
    use serde_json::json;

    use super::super::sender;
    use super::*;
    use kube_api_storage::request::RequestInfo;

    #[tokio::test]
    async fn large_bodies_are_told_as_small_ones_are() {
        for (level, size) in [(Level::Request, 1), (Level::Request, HEAVY), (Level::Metadata, HEAVY)] {
            let request = Request::post("/api/v1/namespaces/a/configmaps");
            let request = request.header(CONTENT_TYPE, "application/json").body(()).unwrap();
            let (parts, ()) = request.into_parts();
            let info = RequestInfo::parse(&parts.method, parts.uri.path(), "").unwrap();
            let mut event = sender::event("id", &parts, &info, Timestamp::UNIX_EPOCH);
            let object = json!({"metadata": {"name": "b"}, "data": {"c": "d".repeat(size)}});
            let scope = Scope { level, omitted: 0, omits_managed_fields: false };
            asked(&mut event, &parts.headers, &object.to_string().into(), scope).await;
            assert_eq!(event.object_ref.unwrap().name, "b");
            assert!(event.request_object == (level == Level::Request).then_some(object), "{level:?} {size}");
        }
    }
}
