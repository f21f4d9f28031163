//! The list-and-watch loop as a stream of decoded events.

use futures::stream::{BoxStream, StreamExt, unfold};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use serde_json::value::RawValue;

use crate::decode::ReadError;
use crate::panics::catch_in_decoder;
use crate::reflector::{RawEvent, Reflector};
use crate::source::Source;
use crate::unreadable::{UndecodableObject, lenient_metadata};

/// An event of the list-and-watch loop.
///
/// A list is everything between [`Event::Begun`] and [`Event::Listed`]. An object that it omits has been deleted, even
/// if no deletion was reported. A list may be aborted, and then another one begins.
#[doc(alias = "WatchEvent")]
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<T> {
    /// A list or relist has started.
    Begun,
    /// An object was listed, added or modified.
    Applied(T),
    /// An object was listed, added or modified, but cannot be decoded. It still exists, so keep its last known version.
    Unreadable(Box<UndecodableObject>),
    /// An object was deleted; this is its final metadata, without `managedFields`.
    Deleted(Box<ObjectMeta>),
    /// The list is complete, as of this resource version.
    Listed(String),
    /// All changes up to this resource version have been delivered.
    Bookmark(String),
    /// The API server does not serve the kind; the list is retried periodically. Sent once each time the kind is found
    /// missing.
    Absent,
}

/// A decoded object that exposes its resourceVersion, from which an interrupted watch resumes.
///
/// # Example
/// Every `kube::Resource` implements it. Implement it for a type of your own that
/// [`Source::events`] is to decode:
///
/// ```
/// # use kube_ctrl_informer::{Versioned, decode};
/// /// A Secret without its data.
/// #[derive(serde::Deserialize)]
/// struct SecretSummary {
///     metadata: kube::api::ObjectMeta,
///     r#type: String,
/// }
///
/// impl Versioned for SecretSummary {
///     fn version(&self) -> Option<&str> {
///         self.metadata.resource_version.as_deref()
///     }
/// }
///
/// let json = r#"{"metadata": {"resourceVersion": "8"}, "type": "Opaque", "data": {"a": "Yg=="}}"#;
/// let secret: SecretSummary = decode(serde_json::from_str(json)?)?;
/// assert_eq!(secret.version(), Some("8"));
/// # Ok::<(), kube_ctrl_informer::ReadError>(())
/// ```
pub trait Versioned {
    /// Returns the object's resourceVersion.
    fn version(&self) -> Option<&str>;
}

impl<K: Resource> Versioned for K {
    fn version(&self) -> Option<&str> {
        self.meta().resource_version.as_deref()
    }
}

impl Source {
    /// Lists and watches the objects as an endless stream, retrying forever on failure.
    ///
    /// The decoder `read` is called once per version of an object. At most one list page is prefetched.
    /// Waiting for the next event is cancel safe.
    #[doc(alias("watch", "watcher"))]
    pub fn events<T, R>(self, mut read: R) -> BoxStream<'static, Event<T>>
    where
        T: Versioned + Send + 'static,
        R: FnMut(&RawValue) -> Result<T, ReadError> + Send + 'static,
    {
        self.events_from_text(move |text| read(serde_json::from_str(text)?))
    }

    /// Lists and watches like [`Self::events`], with a decoder that validates the JSON itself.
    pub fn events_from_text<T, R>(self, read: R) -> BoxStream<'static, Event<T>>
    where
        T: Versioned + Send + 'static,
        R: FnMut(&str) -> Result<T, ReadError> + Send + 'static,
    {
        unfold((Reflector::new(self), read), |(mut reflector, mut read)| async move {
            let event = match reflector.next().await {
                RawEvent::Applied(at) => match catch_in_decoder(|| read(reflector.text(&at))) {
                    Ok(object) => {
                        reflector.set_resume_version(object.version());
                        Event::Applied(object)
                    }
                    Err(error) => {
                        reflector.advance_past(&at);
                        Event::Unreadable(Box::new(reflector.unreadable(&at, &*error)))
                    }
                },
                RawEvent::Deleted(at) => {
                    reflector.advance_past_deleted(&at);
                    Event::Deleted(Box::new(lenient_metadata(reflector.text(&at))))
                }
                RawEvent::ListStarted => Event::Begun,
                RawEvent::Listed(version) => Event::Listed(version),
                RawEvent::Bookmark(version) => Event::Bookmark(version),
                RawEvent::Absent => Event::Absent,
            };
            Some((event, (reflector, read)))
        })
        .boxed()
    }
}
