//! Conversion between versions of a kind that needs an external converter, such as a conversion webhook.
//!
//! Most kinds are converted by their [`Strategy`](crate::kinds::Strategy) whenever an object is read or written. A kind
//! whose strategy names a [`Converter`] is not: objects stay in the version they were written in and are converted on
//! demand. So a converter may be slow, and may fail. Only requests that need its output wait for it; the watch cache of
//! stored objects keeps running, and every other version has its own watch cache, which starts with the first list or
//! watch.

use std::fmt::Debug;

use async_trait::async_trait;
use kube_api_schema::error::{Error, Result};
use serde_json::Value;

use crate::kinds::Kind;
use crate::lookup::Lookup;

/// Rewrites objects of one kind.
///
/// - It gets objects as they are stored or as they are about to be: each says itself, by its `apiVersion`, in which version it is. Some may be in
///   the wanted one already; they are read as that version reads what is stored, defaults included.
/// - It returns as many, in the same order, and each is still the same object: of its metadata at most labels and annotations differ.
/// - The server calls it many times at once and never while it holds a lock. It may drop a call, which then has no effect.
#[async_trait]
pub trait Converter: Send + Sync + Debug + 'static {
    /// The objects in `version`, which is written as in `apiVersion`. `lookup` finds what the converter needs to know of the cluster, such as
    /// where a Service is.
    ///
    /// # Errors
    /// Whoever needs the objects gets it; usually [`Error::Conversion`]. Nobody gets some of the objects without the others.
    async fn convert(&self, objects: Vec<Value>, version: &str, lookup: &dyn Lookup) -> Result<Vec<Value>>;
}

/// What a converter makes of some objects, if it keeps to the rules.
#[doc(hidden)]
pub async fn all(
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
#[doc(hidden)]
pub async fn one(
    converter: &dyn Converter,
    object: Value,
    version: &str,
    lookup: &dyn Lookup,
) -> Result<Value> {
    let mut converted = all(converter, vec![object], version, lookup).await?;
    converted.pop().ok_or_else(|| Error::internal("a converted object is missing"))
}

/// Objects as they were looked up, in the version of `kind`.
#[doc(hidden)]
pub async fn read(kind: &Kind, mut objects: Vec<Value>, lookup: &dyn Lookup) -> Result<Vec<Value>> {
    if let Some(converter) = kind.strategy.converter() {
        return all(&*converter, objects, &kind.api_version(), lookup).await;
    }
    objects.iter_mut().for_each(|object| kind.from_storage(object));
    Ok(objects)
}

/// An object of one version as another version of the same kind has it.
#[doc(hidden)]
pub async fn between(from: &Kind, to: &Kind, mut object: Value, lookup: &dyn Lookup) -> Result<Value> {
    if let Some(converter) = to.strategy.converter() {
        return one(&*converter, object, &to.api_version(), lookup).await;
    }
    from.to_storage(&mut object);
    to.from_storage(&mut object);
    Ok(object)
}
