//! What is listed and watched, and how the server is asked for it.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use futures::{AsyncBufRead, AsyncBufReadExt};
use http::header::{ACCEPT_ENCODING, HeaderValue};
use kube::api::{ListParams, WatchParams};
use kube::{Client, Resource, core::Request};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::wire::Stop;

/// Objects of a list that are asked for at a time.
const PAGE: u32 = 500;
/// How long the server is asked to let a watch live, in seconds. Watches that began together must not all end together.
const WATCH_SECONDS: std::ops::RangeInclusive<u32> = 200..=290;
/// An answer that takes longer than any watch may live will not come.
pub(crate) const PATIENCE: Duration = Duration::from_secs(300);

/// The lines of a watch.
pub(crate) type Lines = futures::io::Lines<std::pin::Pin<Box<dyn AsyncBufRead + Send>>>;

/// Derives a jitter seed from a client's unique name, such as a node name.
pub fn seed_for(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// The objects of one resource to list and watch.
///
/// ```
/// use k8s_openapi::api::core::v1::Pod;
/// use kube_ctrl_informer::Source;
///
/// # fn example(client: kube::Client) {
/// let of_a_node = Source::all::<Pod>(client.clone(), 7).fields("spec.nodeName=n1");
/// let of_a_namespace = Source::new(client, "/api/v1/namespaces/default/pods", 7).labels("app=web").metadata_only();
/// # }
/// ```
#[doc(alias("ListWatch", "ListerWatcher"))]
#[derive(Clone)]
pub struct Source {
    client: Client,
    path: Request,
    labels: Option<String>,
    fields: Option<String>,
    whole: bool,
    seed: u64,
    decoders: Option<Handle>,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { path, labels, fields, whole, .. } = self;
        let mut shown = f.debug_struct("Source");
        shown.field("path", &path.url_path).field("labels", labels).field("fields", fields);
        shown.field("whole", whole).finish_non_exhaustive()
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

    /// Every object of a kind.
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

    /// What is asked for counts as well as the seed, or else all watches of one client would end and begin together.
    pub(crate) fn random(&self) -> fastrand::Rng {
        let mut hasher = DefaultHasher::new();
        (self.seed, self.path(), &self.labels, &self.fields).hash(&mut hasher);
        fastrand::Rng::with_seed(hasher.finish())
    }

    /// The page of a list that a token stands for, `None` for the first one; `all` asks for everything in one page. It is read
    /// into `text`, which is empty.
    pub(crate) async fn page(
        self,
        token: Option<String>,
        all: bool,
        mut text: Vec<u8>,
    ) -> Result<String, Stop> {
        let params = ListParams {
            label_selector: self.labels.clone(),
            field_selector: self.fields.clone(),
            limit: (!all).then_some(PAGE),
            continue_token: token,
            ..ListParams::default()
        };
        let request = if self.whole { self.path.list(&params) } else { self.path.list_metadata(&params) };
        // The client's own decoding would log the whole answer where it fails, with the secrets in it, and its text is a second copy.
        let answer = async {
            let body = self.client.request_stream(request.map_err(kube::Error::BuildRequest)?).await?;
            futures::io::copy_buf(body, &mut text).await.map_err(kube::Error::ReadEvents)?;
            String::from_utf8(text).map_err(kube::Error::FromUtf8)
        };
        Ok(timeout(PATIENCE, answer).await.map_err(|_| Stop::Silent)??)
    }

    /// What happens after a version.
    pub(crate) async fn watch(&self, version: &str, random: &mut fastrand::Rng) -> Result<Lines, Stop> {
        let params = WatchParams {
            label_selector: self.labels.clone(),
            field_selector: self.fields.clone(),
            ..WatchParams::default().timeout(random.u32(WATCH_SECONDS))
        };
        let request = if self.whole {
            self.path.watch(&params, version)
        } else {
            self.path.watch_metadata(&params, version)
        };
        let mut request = request.map_err(kube::Error::BuildRequest)?;
        // Servers compress watches one event at a time, which the client's decompression takes for the end.
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let stream = timeout(PATIENCE, self.client.request_stream(request)).await;
        let stream = stream.map_err(|_| Stop::Silent)??;
        Ok((Box::pin(stream) as std::pin::Pin<Box<dyn AsyncBufRead + Send>>).lines())
    }
}
