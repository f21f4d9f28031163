//! Looks after one API behind a Service: whether it is available, and what it has.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{self, BoxStream, SelectAll};
use futures::{FutureExt, StreamExt};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Error;
use kube_api_schema::object::text;
use kube_api_storage::request::{ListOptions, Query};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::available::problem;
use super::status;
use crate::catalog::aggregated::backend::Backend;
use crate::catalog::aggregated::documents::Documents;
use crate::catalog::aggregated::remote::{Reference, Remote, Way};
use crate::catalog::view::{KindName, follow};
use crate::registry::Registry;

/// How often it is looked whether one that is well is still so.
const EVERY: Duration = Duration::from_secs(30);
/// How soon after something was wrong; twice as long each time, up to the above.
const RETRY: Duration = Duration::from_millis(500);
/// Changes that come together are looked at together.
const GATHER: Duration = Duration::from_millis(50);
/// Whatever makes it worth a look.
const KINDS: [KindName; 2] = [("", "services"), ("discovery.k8s.io", "endpointslices")];

/// Ends when it is dropped.
#[derive(Debug)]
pub(super) struct Keeper {
    pub(super) spec: Value,
    pub(super) remote: Arc<Remote>,
    known: Arc<Mutex<Arc<Documents>>>,
    _task: AbortOnDropHandle<()>,
}

impl Keeper {
    /// Begins with what was known of the API before, and says by `news` when it has something else.
    pub(super) fn start(
        name: &str,
        spec: &Value,
        (way, registry): (&Arc<Way>, &Weak<Registry>),
        before: Arc<Documents>,
        news: &Arc<Notify>,
    ) -> Self {
        let remote = Arc::new(Remote::new(spec, Arc::clone(way)));
        let known = Arc::new(Mutex::new(before));
        let work = Work {
            name: name.to_owned(),
            group: text(spec, "/group").to_owned(),
            version: text(spec, "/version").to_owned(),
            registry: Weak::clone(registry),
            backend: Backend::Remote(Arc::clone(&remote)),
            reference: remote.reference.clone(),
            known: Arc::clone(&known),
            news: Arc::clone(news),
        };
        let task = AbortOnDropHandle::new(tokio::spawn(work.run()));
        Self { spec: spec.clone(), remote, known, _task: task }
    }

    pub(super) fn documents(&self) -> Arc<Documents> {
        Arc::clone(&self.known.lock())
    }
}

struct Work {
    name: String,
    group: String,
    version: String,
    registry: Weak<Registry>,
    backend: Backend,
    reference: Reference,
    known: Arc<Mutex<Arc<Documents>>>,
    news: Arc<Notify>,
}

impl Work {
    async fn run(self) {
        let Some(mut changes) = self.registry.upgrade().map(|registry| self.changes(&registry)) else {
            return;
        };
        let mut retry = RETRY;
        loop {
            let (says, documents) = self.look().await;
            self.publish(documents);
            let Some(registry) = self.registry.upgrade() else { return };
            let [status, reason, message] = &says;
            let written = status::write(&registry, &self.name, [status, reason, message]).await;
            drop(registry);
            let is_well = status == "True" && matches!(written, Ok(()) | Err(Error::NotFound(_)));
            let pause = if is_well { EVERY } else { retry };
            retry = if is_well { RETRY } else { (retry * 2).min(EVERY) };
            if let Ok(Some(())) = tokio::time::timeout(pause, changes.next()).await {
                tokio::time::sleep(GATHER).await;
                while let Some(Some(())) = changes.next().now_or_never() {}
            }
        }
    }

    /// Everything that happens to Services and endpoints of the namespace.
    fn changes(&self, registry: &Registry) -> SelectAll<BoxStream<'static, ()>> {
        let of_kind = |(group, plural): KindName| {
            let kind = registry.catalog().resource(group, plural)?;
            let everything = ListOptions::parse(&Query::default(), true).ok()?;
            let filter = registry.filter(&kind, &self.reference.namespace, "", &everything).ok()?;
            // What there is at the beginning is looked at anyway.
            Some(follow(registry.cache(&kind).ok()?, filter).skip(1).map(drop).boxed())
        };
        stream::select_all(KINDS.into_iter().filter_map(of_kind))
    }

    /// What the condition has to say, and what the API has if it is well.
    async fn look(&self) -> ([String; 3], Documents) {
        let says =
            |status: &str, reason: &str, message: String| [status.to_owned(), reason.to_owned(), message];
        let nothing = Documents::default();
        match self.objects().await {
            Err(error) => {
                let Reference { namespace, name, .. } = &self.reference;
                let message = format!("service/{name} in {namespace:?} cannot be checked due to: {error}");
                return (says("Unknown", "ServiceAccessError", message), nothing);
            }
            Ok(Some((reason, message))) => return (says("False", reason, message), nothing),
            Ok(None) => {}
        }
        match Documents::read(&self.backend, &self.group, &self.version).await {
            Ok(documents) => (says("True", "Passed", "all checks passed".to_owned()), documents),
            Err(error) => {
                let place = self.reference.place();
                let url = format!("https://{place}/apis/{}/{}", self.group, self.version);
                let message = format!("failing or missing response from {url}: {error}");
                (says("False", "FailedDiscoveryCheck", message), nothing)
            }
        }
    }

    async fn objects(&self) -> Result<Option<(&'static str, String)>, Error> {
        let registry = self.registry.upgrade().ok_or_else(|| Error::internal("the server is going"))?;
        let Reference { namespace, name, .. } = &self.reference;
        let service = registry.lookup("", "services", namespace, name).await?;
        let slices = Lookup::list(&*registry.reader, "discovery.k8s.io", "endpointslices", namespace).await?;
        Ok(problem(&self.reference, service.as_deref(), &slices))
    }

    fn publish(&self, documents: Documents) {
        let mut known = self.known.lock();
        if **known != documents {
            *known = Arc::new(documents);
            self.news.notify_one();
        }
    }
}
