//! Gets and lists the metadata of any kind, without `managedFields`.
//!
//! `Api::list_metadata` fails as a whole on one object whose `managedFields` are nested deeper than `serde_json` reads, which an API
//! server may store.

use super::lean;
use crate::error::{Error, Result};
use kube::Client;
use kube::api::{ApiResource, DynamicObject, GetParams, ListParams, ObjectList, PartialObjectMeta, Request};
use kube::core::Resource;
use serde::de::Error as _;
use serde_json::value::RawValue;

/// Gets an object's metadata, or `None` if the object does not exist.
pub(crate) async fn get(
    client: &Client,
    resource: &ApiResource,
    namespace: Option<&str>,
    name: &str,
) -> Result<Option<PartialObjectMeta>> {
    let request = Request::new(DynamicObject::url_path(resource, namespace));
    let request = request.get_metadata(name, &GetParams::default()).map_err(kube::Error::BuildRequest)?;
    match client.request_text(request).await.map_err(Error::from) {
        Ok(text) => decode(&text).map(Some),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Lists one page of object metadata, in a namespace or cluster-wide.
pub(crate) async fn list(
    client: &Client,
    resource: &ApiResource,
    namespace: Option<&str>,
    params: &ListParams,
) -> Result<ObjectList<PartialObjectMeta>> {
    let request = Request::new(DynamicObject::url_path(resource, namespace));
    let request = request.list_metadata(params).map_err(kube::Error::BuildRequest)?;
    let ObjectList::<Box<RawValue>> { types, metadata, items } = client.request(request).await?;
    let items = items.iter().map(|item| decode(item.get())).collect::<Result<_>>()?;
    Ok(ObjectList { types, metadata, items })
}

fn decode(text: &str) -> Result<PartialObjectMeta> {
    Ok(lean::metadata(text).map_err(serde_json::Error::custom)?)
}
