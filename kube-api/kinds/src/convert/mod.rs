//! Conversion between versions of a kind that needs an external converter, such as a conversion webhook.
//!
//! Most kinds are converted by their [rules](crate::kinds::KindRules) whenever an object is read or
//! written. A kind that has a [`Converter`] is not: objects stay in the version they were written
//! in and are converted on demand. So a converter may be slow, and may fail. Only requests that need its
//! output wait for it; the watch cache of stored objects keeps running, and every other version has its own
//! watch cache, which starts with the first list or watch.

mod crd_versions;

use std::fmt::Debug;

use async_trait::async_trait;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::map_mut;
use serde_json::Value;

use crate::kinds::Kind;
use crate::lookup::Lookup;

pub(crate) use crd_versions::CrdVersion;
pub use crd_versions::CrdVersions;

/// Converts objects of one kind between API versions.
///
/// - The input objects are stored or about to be stored, and each has its own `apiVersion`. Some may already
///   be in the target version. The server prunes and defaults them by the CRD's schemas.
/// - The output has the same objects in the same order. Of an object's metadata, only labels and annotations
///   may change.
/// - The server calls the converter concurrently, and never while holding a lock. It may cancel a call, which
///   must then have no effect.
///
/// Return a converter from [`Strategy::converter`](crate::kinds::Strategy::converter). This one renames a field:
/// ```
/// # mod kube_api { pub use {async_trait::async_trait, kube_api_kinds::lookup as admission, kube_api_kinds::convert, kube_api_schema::error::Result}; }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use kube_api::admission::Lookup;
/// use kube_api::convert::Converter;
/// use kube_api::{Result, async_trait};
/// use serde_json::{Value, json};
///
/// #[derive(Debug)]
/// struct RenameSize;
///
/// #[async_trait]
/// impl Converter for RenameSize {
///     async fn convert(&self, mut objects: Vec<Value>, version: &str, _: &dyn Lookup) -> Result<Vec<Value>> {
///         let (from, to) = if version == "example.com/v2" { ("size", "replicas") } else { ("replicas", "size") };
///         for object in &mut objects {
///             let spec = object.get_mut("spec").and_then(Value::as_object_mut);
///             if let Some(value) = spec.and_then(|spec| spec.remove(from)) {
///                 object["spec"][to] = value;
///             }
///             object["apiVersion"] = json!(version);
///         }
///         Ok(objects)
///     }
/// }
///
/// # struct Empty;
/// # #[async_trait]
/// # impl Lookup for Empty {
/// #     async fn get(&self, _: &str, _: &str, _: &str, _: &str) -> Result<Option<Arc<Value>>> { Ok(None) }
/// #     async fn list(&self, _: &str, _: &str, _: &str) -> Result<Vec<Arc<Value>>> { Ok(Vec::new()) }
/// #     fn suffix(&self) -> String { "bcdfg".to_owned() }
/// # }
/// # let lookup = Empty;
/// let stored = json!({"apiVersion": "example.com/v1", "spec": {"size": 3}});
/// let converted = RenameSize.convert(vec![stored], "example.com/v2", &lookup).await?;
/// assert_eq!(converted, [json!({"apiVersion": "example.com/v2", "spec": {"replicas": 3}})]);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Converter: Send + Sync + Debug + 'static {
    /// Converts `objects` to `version`, which is a full `apiVersion`. `lookup` provides the cluster state
    /// that the converter needs, such as a Service's address.
    ///
    /// # Errors
    /// Usually fails with [`Error::Conversion`], which is returned to the client. Conversion is all or
    /// nothing: there are no partial results.
    async fn convert(&self, objects: Vec<Value>, version: &str, lookup: &dyn Lookup) -> Result<Vec<Value>>;

    /// Converts an object of a request in progress, which must be neither defaulted nor pruned.
    async fn convert_verbatim(&self, object: Value, version: &str, lookup: &dyn Lookup) -> Result<Value> {
        let mut converted = self.convert(vec![object], version, lookup).await?;
        converted.pop().ok_or_else(|| Error::internal("a converted object is missing"))
    }
}

/// Converts objects with `converter`, and checks that it returned as many as it was given.
pub async fn convert_all(
    converter: &dyn Converter,
    objects: Vec<Value>,
    version: &str,
    lookup: &dyn Lookup,
) -> Result<Vec<Value>> {
    let expected = objects.len();
    let converted = converter.convert(objects, version, lookup).await?;
    if converted.len() != expected {
        let reason = format!("the converter returned {} objects, expected {expected}", converted.len());
        return Err(Error::Conversion(reason));
    }
    Ok(converted)
}

/// Converts a single object.
pub async fn convert_one(
    converter: &dyn Converter,
    object: Value,
    version: &str,
    lookup: &dyn Lookup,
) -> Result<Value> {
    let mut converted = convert_all(converter, vec![object], version, lookup).await?;
    converted.pop().ok_or_else(|| Error::internal("a converted object is missing"))
}

/// Converts stored objects to the version of `kind`.
pub async fn convert_stored(kind: &Kind, mut objects: Vec<Value>, lookup: &dyn Lookup) -> Result<Vec<Value>> {
    if let Some(converter) = kind.converter() {
        return convert_all(&*converter, objects, &kind.api_version(), lookup).await;
    }

    for object in &mut objects {
        kind.from_storage(object);
    }
    Ok(objects)
}

/// Converts an object from one version of a kind to another.
pub async fn convert_between(
    from: &Kind,
    to: &Kind,
    mut object: Value,
    lookup: &dyn Lookup,
) -> Result<Value> {
    if let Some(converter) = to.converter() {
        return converter.convert_verbatim(object, &to.api_version(), lookup).await;
    }
    if to.rules.crd_versions().is_some() {
        map_mut(&mut object).insert("apiVersion".to_owned(), to.api_version().into());
        return Ok(object);
    }

    from.to_storage(&mut object);
    to.from_storage(&mut object);
    Ok(object)
}
