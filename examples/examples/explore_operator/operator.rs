//! An ordinary kube-rs operator for the `default` namespace, with bugs that can be switched on.
//!
//! A `Database` gets a Secret, a ConfigMap, a PVC, a Job that initializes it, and one pod per replica.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret};
use kube::api::{ListParams, Patch};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::finalizer::{Event, finalizer};
use kube::runtime::wait::{Condition, conditions};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use kube::{Api, Client, Resource, ResourceExt, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::database::Database;

const RESYNC_PERIOD: Duration = Duration::from_secs(300);

/// A planted bug. Only the last one shows in a run without perturbations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Bug {
    /// Assumes that the ConfigMap exists if the Secret does.
    NonAtomicSetup,
    /// Retries a failed create that has a generated name.
    BlindRetry,
    /// Looks for its Job in a cache that may not have it yet.
    CachedLookup,
    /// Assumes that it sees every step of a scale-down.
    SingleStep,
    /// Cleans up by name, for a cached Database that may be an earlier one of that name.
    StaleCleanup,
    /// Writes the time into the status, which triggers the next reconcile.
    StatusTimestamp,
}

struct Context {
    client: Client,
    jobs: reflector::Store<Job>,
    bug: Option<Bug>,
}

pub(crate) async fn run(client: Client, bug: Option<Bug>) {
    let (jobs, writer) = reflector::store();
    let config = watcher::Config::default().streaming_lists();
    let job_events = watcher(Api::<Job>::default_namespaced(client.clone()), config.clone());
    tokio::spawn(job_events.default_backoff().reflect(writer).for_each(async |_| ()));
    if jobs.wait_until_ready().await.is_err() {
        return;
    }

    Controller::new(Api::<Database>::default_namespaced(client.clone()), config.clone())
        .owns(Api::<Pod>::default_namespaced(client.clone()), config)
        .run(reconcile, error_policy, Arc::new(Context { client, jobs, bug }))
        .for_each(async |_| ())
        .await;
}

fn error_policy(_: Arc<Database>, _: &kube::Error, _: Arc<Context>) -> Action {
    Action::requeue(Duration::from_secs(5))
}

async fn reconcile(cached: Arc<Database>, context: Arc<Context>) -> Result<Action> {
    let databases = context.api::<Database>();
    let database = if context.bug == Some(Bug::StaleCleanup) {
        Some(cached)
    } else {
        databases.get_opt(&cached.name_any()).await?.map(Arc::new)
    };
    let Some(database) = database else { return Ok(Action::await_change()) };

    finalizer(&databases, "example.com/volume", database, |event| handle_event(event, &context))
        .await
        .map_err(|error| kube::Error::Service(error.into()))
}

async fn handle_event(event: Event<Database>, context: &Context) -> Result<Action> {
    match event {
        Event::Apply(database) => context.apply(&database).await?,
        Event::Cleanup(database) => context.delete::<PersistentVolumeClaim>(&database.name_any()).await?,
    }
    Ok(Action::requeue(RESYNC_PERIOD))
}

/// A built-in namespaced kind, or `Database`.
trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K> Kind for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
{
}

impl Context {
    async fn apply(&self, database: &Database) -> Result<()> {
        let name = database.name_any();
        let secret = json!({"metadata": metadata(database, &name), "stringData": {"password": fastrand::u64(..).to_string()}});
        let is_new = self.ensure::<Secret>(secret).await?;
        if is_new || self.bug != Some(Bug::NonAtomicSetup) {
            self.ensure::<ConfigMap>(
                json!({"metadata": metadata(database, &name), "data": {"port": "5432"}}),
            )
            .await?;
        }

        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        self.ensure::<PersistentVolumeClaim>(json!({"metadata": {"name": name}, "spec": spec})).await?;

        self.initialize(database).await?;
        let is_ready = self.scale(database).await?;
        self.update_status(database, is_ready).await
    }

    async fn initialize(&self, database: &Database) -> Result<()> {
        let jobs = self.api::<Job>();
        let exists = if self.bug == Some(Bug::CachedLookup) {
            self.jobs.state().iter().any(|job| is_owned(job.as_ref(), database))
        } else {
            jobs.list(&ListParams::default()).await?.iter().any(|job| is_owned(job, database))
        };
        if exists {
            return Ok(());
        }

        let mut metadata = metadata(database, "");
        metadata["generateName"] = json!(format!("{}-init-", database.name_any()));
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "init", "image": "init"}]});
        let job: Job = decode(json!({"metadata": metadata, "spec": {"template": {"spec": pod}}}))?;

        match jobs.create(&Default::default(), &job).await {
            Err(_) if self.bug == Some(Bug::BlindRetry) => {
                jobs.create(&Default::default(), &job).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    /// Creates and deletes pods, and returns whether all replicas are running.
    async fn scale(&self, database: &Database) -> Result<bool> {
        let pod_name = |ordinal: usize| format!("{}-{ordinal}", database.name_any());
        let desired: Vec<String> = (0..database.spec.replicas).map(pod_name).collect();
        let pods = self.api::<Pod>().list(&ListParams::default()).await?.items;
        let (current, surplus): (Vec<_>, Vec<_>) = pods
            .iter()
            .filter(|pod| is_owned(*pod, database))
            .partition(|pod| desired.contains(&pod.name_any()));

        for pod in surplus.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
            if self.bug != Some(Bug::SingleStep) || pod.name_any() == pod_name(desired.len()) {
                self.delete::<Pod>(&pod.name_any()).await?;
            }
        }

        for name in desired.iter().filter(|name| current.iter().all(|pod| pod.name_any() != **name)) {
            let spec = json!({"containers": [{"name": "database", "image": "database"}]});
            self.ensure::<Pod>(json!({"metadata": metadata(database, name), "spec": spec})).await?;
        }

        let running = current.iter().filter(|pod| conditions::is_pod_running().matches_object(Some(**pod)));
        Ok(running.count() == desired.len())
    }

    async fn update_status(&self, database: &Database, is_ready: bool) -> Result<()> {
        let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
        let mut status = json!({"observedGeneration": database.metadata.generation, "conditions": [ready]});
        if self.bug == Some(Bug::StatusTimestamp) {
            status["lastReconciled"] = json!(jiff::Timestamp::now());
        }
        if status != database.status {
            let patch = Patch::Merge(json!({"status": status}));
            self.api::<Database>().patch_status(&database.name_any(), &Default::default(), &patch).await?;
        }
        Ok(())
    }

    /// Creates an object unless it exists, and returns whether it was created.
    async fn ensure<K: Kind>(&self, object: Value) -> Result<bool> {
        let api = self.api::<K>();
        let object = decode::<K>(object)?;
        if api.get_opt(&object.name_any()).await?.is_some() {
            return Ok(false);
        }
        api.create(&Default::default(), &object).await.map(|_| true)
    }

    async fn delete<K: Kind>(&self, name: &str) -> Result<()> {
        match self.api::<K>().delete(name, &Default::default()).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            result => result.map(drop),
        }
    }

    fn api<K: Kind>(&self) -> Api<K> {
        Api::default_namespaced(self.client.clone())
    }
}

fn metadata(owner: &Database, name: &str) -> Value {
    json!({"name": name, "ownerReferences": [owner.controller_owner_ref(&())]})
}

fn is_owned(object: &impl Resource, owner: &Database) -> bool {
    object.owner_references().iter().any(|reference| Some(&reference.uid) == owner.metadata.uid.as_ref())
}

fn decode<K: DeserializeOwned>(object: Value) -> Result<K> {
    serde_json::from_value(object).map_err(kube::Error::SerdeError)
}
