//! Selects the objects to list and watch, and sends the list and watch requests.

use std::hash::{DefaultHasher, Hash, Hasher};

use futures::{AsyncBufRead, AsyncBufReadExt};
use http::header::{ACCEPT_ENCODING, HeaderValue};
use kube::api::{ListParams, WatchParams};
use kube::{Client, Resource, core::Request};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::list_body::{ListBody, ListChunk};
use crate::wire::{IDLE_TIMEOUT, ListWatchStopReason};

/// The number of objects requested per list page.
const PAGE_SIZE: u32 = 500;
/// The range of the watch's `timeoutSeconds`. It is randomized so that watches that started together do not
/// all end together.
const WATCH_TIMEOUT_SECONDS: std::ops::RangeInclusive<u32> = 200..=290;

/// The lines of a watch response, one per event.
pub(crate) type WatchLines = futures::io::Lines<std::pin::Pin<Box<dyn AsyncBufRead + Send>>>;

/// Derives a jitter seed from a client's unique name, such as a node name.
pub fn seed_for(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// The objects of one resource to list and watch.
///
/// # Example
/// ```
/// use k8s_openapi::api::core::v1::Pod;
/// use futures::StreamExt;
/// # use kube_ctrl_informer::{Event, Source, decode};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let list = r#"{"metadata": {"resourceVersion": "9"}, "items": [{"spec": {"nodeName": "n1", "containers": []},
/// #     "metadata": {"namespace": "shop", "name": "web", "resourceVersion": "8"}}]}"#;
/// # let server = tower::service_fn(move |request: http::Request<kube::client::Body>| async move {
/// #     if request.uri().to_string().contains("watch=") { std::future::pending::<()>().await; }
/// #     http::Response::builder().body(kube::client::Body::from(list.as_bytes().to_vec()))
/// # });
/// # let client = kube::Client::new(server, "default");
/// let source = Source::all::<Pod>(client, 7).labels("app=web").fields("status.phase=Running");
///
/// let mut events = source.events(decode::<Pod>);
/// assert!(matches!(events.next().await, Some(Event::Begun)));
/// assert!(matches!(events.next().await, Some(Event::Applied(_))));
/// # Ok(())
/// # }
/// ```
#[doc(alias("ListWatch", "ListerWatcher"))]
#[derive(Clone)]
pub struct Source {
    client: Client,
    path: Request,
    labels: Option<String>,
    fields: Option<String>,
    /// Whether full objects are requested, and not only their metadata.
    whole: bool,
    seed: u64,
    /// The runtime on which lists are decoded, if not the current one.
    decoders: Option<Handle>,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { path, labels, fields, whole, .. } = self;
        let mut debug = f.debug_struct("Source");
        debug.field("path", &path.url_path).field("labels", labels).field("fields", fields);
        debug.field("whole", whole).finish_non_exhaustive()
    }
}

impl Source {
    /// Creates a source for an API path, such as `/api/v1/pods`. The seed determines the backoff jitter: give every
    /// client its own, so that they do not all hit a recovering API server at once.
    pub fn new(client: Client, path: impl Into<String>, seed: u64) -> Self {
        Self {
            client,
            path: Request::new(path),
            labels: None,
            fields: None,
            whole: true,
            seed,
            decoders: None,
        }
    }

    /// Creates a source for all objects of a kind, in all namespaces.
    pub fn all<K: Resource<DynamicType = ()>>(client: Client, seed: u64) -> Self {
        Self::new(client, K::url_path(&(), None), seed)
    }

    /// Restricts the source with a label selector.
    #[must_use]
    pub fn labels(mut self, selector: impl Into<String>) -> Self {
        self.labels = Some(selector.into());
        self
    }

    /// Restricts the source with a field selector.
    #[must_use]
    pub fn fields(mut self, selector: impl Into<String>) -> Self {
        self.fields = Some(selector.into());
        self
    }

    /// Requests only the objects' metadata.
    #[must_use]
    pub fn metadata_only(mut self) -> Self {
        self.whole = false;
        self
    }

    /// Makes an [`Informer`](crate::Informer) decode lists on this runtime's threads. The runtime must outlive it.
    /// Default: the runtime that runs the informer.
    #[must_use]
    pub fn decoded_on(mut self, runtime: Handle) -> Self {
        self.decoders = Some(runtime);
        self
    }

    pub(crate) fn decoders(&self) -> Handle {
        self.decoders.clone().unwrap_or_else(Handle::current)
    }

    pub(crate) fn path(&self) -> &str {
        &self.path.url_path
    }

    /// Returns the jitter generator, seeded with the path and selectors too, so that one client's watches do
    /// not all restart together.
    pub(crate) fn random(&self) -> fastrand::Rng {
        let mut hasher = DefaultHasher::new();
        (self.seed, self.path(), &self.labels, &self.fields).hash(&mut hasher);
        fastrand::Rng::with_seed(hasher.finish())
    }

    /// Fetches the list page for a continue token, or the first page for `None`, up to the end of its first
    /// chunk. `buffer` must be empty. `unpaginated` requests all objects at once.
    pub(crate) async fn list_page(
        self,
        token: Option<String>,
        unpaginated: bool,
        buffer: Vec<u8>,
    ) -> Result<ListChunk, ListWatchStopReason> {
        let params = ListParams {
            label_selector: self.labels.clone(),
            field_selector: self.fields.clone(),
            limit: if unpaginated { None } else { Some(PAGE_SIZE) },
            continue_token: token,
            ..ListParams::default()
        };
        let request = if self.whole { self.path.list(&params) } else { self.path.list_metadata(&params) };
        // Read the body directly: on failure the client's own decoding would log the whole response,
        // including secrets, and its text API makes a second copy.
        let response = self.client.request_stream(request.map_err(kube::Error::BuildRequest)?);
        let stream = timeout(IDLE_TIMEOUT, response).await.map_err(|_| ListWatchStopReason::TimedOut)??;
        ListBody { stream: Box::pin(stream), buffer }.next_chunk().await
    }

    /// Starts a watch from a resourceVersion.
    pub(crate) async fn watch(
        &self,
        version: &str,
        random: &mut fastrand::Rng,
    ) -> Result<WatchLines, ListWatchStopReason> {
        let params = WatchParams {
            label_selector: self.labels.clone(),
            field_selector: self.fields.clone(),
            ..WatchParams::default().timeout(random.u32(WATCH_TIMEOUT_SECONDS))
        };
        let request = if self.whole {
            self.path.watch(&params, version)
        } else {
            self.path.watch_metadata(&params, version)
        };
        let mut request = request.map_err(kube::Error::BuildRequest)?;
        // Request the watch uncompressed: API servers compress each event separately, and the client's
        // decompressor would treat the end of the first event as the end of the stream.
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let stream = timeout(IDLE_TIMEOUT, self.client.request_stream(request)).await;
        let stream = stream.map_err(|_| ListWatchStopReason::TimedOut)??;
        Ok((Box::pin(stream) as std::pin::Pin<Box<dyn AsyncBufRead + Send>>).lines())
    }
}
