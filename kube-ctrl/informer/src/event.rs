//! What becomes known of the objects of a source.

use futures::stream::{BoxStream, StreamExt, unfold};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::{PartialObjectMeta, PartialObjectMetaExt};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Source;
use crate::follower::{Follower, Told};
use crate::legible::{Unreadable, metadata};

/// Why an object could not be read.
pub type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// What has become known.
///
/// A list is everything between [`Event::Begun`] and [`Event::Listed`]. What it does not name is gone, whether or not anybody said so. It may
/// be broken off, and then another one begins.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<T> {
    /// A list begins.
    Begun,
    /// An object that the list names, or one that is new or has changed since.
    Applied(T),
    /// The same, of an object that cannot be read as it is now. It exists, so that what was known of it before should be kept.
    Unreadable(Box<Unreadable>),
    /// An object is gone; this is the last of its metadata.
    Deleted(Box<ObjectMeta>),
    /// The list is complete, as of this resource version.
    Listed(String),
    /// Everything up to this resource version has been told.
    Passed(String),
    /// The server does not have the kind, which is asked for again from time to time. Said once each time that it is found missing.
    Absent,
}

/// What a reader makes of an object: it has to know the object's resource version, from which a broken watch goes on.
pub trait Versioned {
    /// The resource version.
    fn version(&self) -> Option<&str>;
}

impl<K: Resource> Versioned for K {
    fn version(&self) -> Option<&str> {
        self.meta().resource_version.as_deref()
    }
}

/// Go's time that nobody has set. Conditions always have one, which servers write as `null`.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// Reads an object as what its type says.
///
/// # Errors
/// If the text is something else.
pub fn decode<K: DeserializeOwned>(text: &RawValue) -> Result<K, ReadError> {
    serde_json::from_str(text.get()).or_else(|error| {
        let mut object: Value = serde_json::from_str(text.get())?;
        set_times(&mut object);
        // Not from the value: that would compile a second reader for each kind.
        serde_json::from_str(&object.to_string()).map_err(|_| error.into())
    })
}

/// Gives conditions a time that have none.
fn set_times(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match value {
                    Value::Null if name == "lastTransitionTime" => *value = NEVER.into(),
                    _ => set_times(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(set_times),
        _ => {}
    }
}

/// Reads the metadata of any object, without fields that make no sense in there, and without the record of who wrote which field.
///
/// # Errors
/// None.
pub fn decode_metadata(text: &RawValue) -> Result<PartialObjectMeta, ReadError> {
    Ok(ObjectMeta { managed_fields: None, ..metadata(text.get()) }.into_response_partial())
}

impl Source {
    /// Tells what there is and what happens to it, without end, and tries again without end where the server fails.
    ///
    /// `read` is called once for each version of an object. No more than a page of a list is fetched ahead; an event that was waited
    /// for in vain is not lost.
    pub fn events<T, R>(self, mut read: R) -> BoxStream<'static, Event<T>>
    where
        T: Versioned + Send + 'static,
        R: FnMut(&RawValue) -> Result<T, ReadError> + Send + 'static,
    {
        self.events_from_text(move |text| read(serde_json::from_str(text)?))
    }

    /// The same for a reader that finds out itself whether a text is JSON, such as [`Sieve::decode`](crate::Sieve::decode).
    pub fn events_from_text<T, R>(self, read: R) -> BoxStream<'static, Event<T>>
    where
        T: Versioned + Send + 'static,
        R: FnMut(&str) -> Result<T, ReadError> + Send + 'static,
    {
        unfold((Follower::new(self), read), |(mut follower, mut read)| async move {
            let event = match follower.next().await {
                Told::There(at) => match read(follower.text(&at)) {
                    Ok(object) => {
                        follower.reached(object.version());
                        Event::Applied(object)
                    }
                    Err(error) => {
                        follower.passed(&at);
                        Event::Unreadable(Box::new(follower.unreadable(&at, &*error)))
                    }
                },
                Told::Gone(at) => {
                    follower.gone(&at);
                    Event::Deleted(Box::new(metadata(follower.text(&at))))
                }
                Told::Begun => Event::Begun,
                Told::Listed(version) => Event::Listed(version),
                Told::Passed(version) => Event::Passed(version),
                Told::Absent => Event::Absent,
            };
            Some((event, (follower, read)))
        })
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Service;

    use super::*;

    #[test]
    fn a_time_that_nobody_has_set_keeps_no_object_from_being_read() {
        let read = |name: &str| {
            let condition = r#"{"type": "Ready", "status": "True", "lastTransitionTime": null, "reason": "", "message": ""}"#;
            let text = format!(
                r#"{{"metadata": {{"name": {name}, "creationTimestamp": null}}, "status": {{"conditions": [{condition}]}}}}"#
            );
            decode::<Service>(&RawValue::from_string(text).unwrap())
        };
        let service = read("\"a\"").unwrap();
        assert_eq!(service.metadata.name.as_deref(), Some("a"));
        assert_eq!(service.status.unwrap().conditions.unwrap()[0].type_, "Ready");
        assert!(
            read("7").unwrap_err().to_string().starts_with("invalid type: integer `7`"),
            "the first reason"
        );
    }
}
