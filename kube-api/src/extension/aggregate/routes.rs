//! Which APIs are passed on, as the `APIService` objects say.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kube_api_schema::object::text;
use serde_json::Value;
use tokio::sync::Notify;

use super::GROUP;
use super::keeper::Keeper;
use super::registered::Registered;
use crate::catalog::aggregated::apis::Api;
use crate::catalog::aggregated::backend::Backend;
use crate::catalog::aggregated::priority::Priority;
use crate::catalog::aggregated::remote::Way;
use crate::catalog::view::View;
use crate::registry::Registry;

/// One task for each API, and what they found out last.
#[derive(Debug)]
pub(super) struct Routes {
    way: Arc<Way>,
    registry: Weak<Registry>,
    keepers: BTreeMap<String, (Keeper, Arc<Api>)>,
    news: Arc<Notify>,
}

impl Routes {
    pub(super) fn new(way: Way, registry: Weak<Registry>) -> Self {
        Self { way: Arc::new(way), registry, keepers: BTreeMap::new(), news: Arc::default() }
    }

    /// Serves those of these that name a Service.
    pub(super) fn serve(&mut self, registry: &Registry, known: &[Registered]) {
        let mut before = std::mem::take(&mut self.keepers);
        for one in known.iter().filter(|one| one.is_remote() && is_to_be_left(&one.spec)) {
            let kept = self.keep(one, before.remove(&one.name));
            self.keepers.insert(one.name.clone(), kept);
        }
        registry.served.pass_on(self.keepers.values().map(|(_, api)| Arc::clone(api)).collect());
    }

    /// What is the same goes on.
    fn keep(&self, one: &Registered, before: Option<(Keeper, Arc<Api>)>) -> (Keeper, Arc<Api>) {
        let (keeper, api) = before.map_or((None, None), |(keeper, api)| (Some(keeper), Some(api)));
        let known = keeper.as_ref().map(Keeper::documents).unwrap_or_default();
        let keeper = keeper.filter(|keeper| keeper.spec == one.spec);
        let keeper = keeper.unwrap_or_else(|| {
            Keeper::start(&one.name, &one.spec, (&self.way, &self.registry), known, &self.news)
        });
        let number = |key: &str| one.spec.get(key).and_then(Value::as_u64).and_then(|n| n.try_into().ok());
        let next = Api {
            group: text(&one.spec, "/group").to_owned(),
            version: text(&one.spec, "/version").to_owned(),
            priority: Priority {
                group: number("groupPriorityMinimum").unwrap_or_default(),
                version: number("versionPriority").unwrap_or_default(),
            },
            is_available: text(&one.available, "/status") == "True",
            is_registered: false,
            backend: Backend::Remote(Arc::clone(&keeper.remote)),
            documents: keeper.documents(),
        };
        let api = api.filter(|api| api.is_same(&next)).unwrap_or_else(|| Arc::new(next));
        (keeper, api)
    }

    /// Goes on until the registry is gone.
    pub(super) async fn run(mut self, mut known: View<Vec<Registered>>) {
        loop {
            tokio::select! {
                goes_on = known.changed() => if !goes_on { return },
                () = self.news.notified() => {}
            }
            let Some(registry) = self.registry.upgrade() else { return };
            self.serve(&registry, &known.get());
        }
    }
}

/// The core group, and the one that says who answers, are always this server's: nobody could take back what locks everybody out.
fn is_to_be_left(spec: &Value) -> bool {
    !matches!(text(spec, "/group"), "" | GROUP)
}
