//! An ordinary kube-rs operator for the `default` namespace, with bugs that can be switched on.
//!
//! A `Database` gets a Secret, a ConfigMap, a PVC, a Job that initializes it, and one pod per replica.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, PersistentVolumeClaim, PersistentVolumeClaimSpec, Pod, PodSpec, PodTemplateSpec,
    Secret, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{ListParams, ObjectMeta, Patch};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::finalizer::{Event, finalizer};
use kube::runtime::wait::{Condition, conditions};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use kube::{Api, Client, Resource, ResourceExt, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::database::{Database, DatabaseCondition, DatabaseStatus};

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
        let is_new = self.ensure(new_secret(database)).await?;
        if is_new || self.bug != Some(Bug::NonAtomicSetup) {
            self.ensure(new_config_map(database)).await?;
        }
        self.ensure(new_claim(database)).await?;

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

        let job = new_init_job(database);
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
            self.ensure(new_pod(database, name)).await?;
        }

        let running = current.iter().filter(|pod| conditions::is_pod_running().matches_object(Some(**pod)));
        Ok(running.count() == desired.len())
    }

    async fn update_status(&self, database: &Database, is_ready: bool) -> Result<()> {
        let mut status = DatabaseStatus {
            observed_generation: database.metadata.generation,
            conditions: vec![DatabaseCondition::ready(is_ready)],
            last_reconciled: None,
        };
        if self.bug == Some(Bug::StatusTimestamp) {
            status.last_reconciled = Some(jiff::Timestamp::now());
        }

        if database.status.as_ref() != Some(&status) {
            let patch = Patch::Merge(json!({"status": status}));
            self.api::<Database>().patch_status(&database.name_any(), &Default::default(), &patch).await?;
        }
        Ok(())
    }

    /// Creates an object unless it exists, and returns whether it was created.
    async fn ensure<K: Kind>(&self, object: K) -> Result<bool> {
        let api = self.api::<K>();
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

fn new_secret(database: &Database) -> Secret {
    Secret {
        metadata: ObjectMeta { name: Some(database.name_any()), ..owned_by(database) },
        string_data: Some([("password".to_owned(), fastrand::u64(..).to_string())].into()),
        ..Secret::default()
    }
}

fn new_config_map(database: &Database) -> ConfigMap {
    ConfigMap {
        metadata: ObjectMeta { name: Some(database.name_any()), ..owned_by(database) },
        data: Some([("port".to_owned(), "5432".to_owned())].into()),
        ..ConfigMap::default()
    }
}

/// Returns the PVC, which has no owner because the finalizer deletes it.
fn new_claim(database: &Database) -> PersistentVolumeClaim {
    let requests = Some([("storage".to_owned(), Quantity("1Gi".to_owned()))].into());
    PersistentVolumeClaim {
        metadata: ObjectMeta { name: Some(database.name_any()), ..ObjectMeta::default() },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements { requests, limits: None }),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

fn new_init_job(database: &Database) -> Job {
    let generate_name = Some(format!("{}-init-", database.name_any()));
    let pod = PodSpec { restart_policy: Some("Never".to_owned()), ..pod_spec("init") };
    let template = PodTemplateSpec { metadata: None, spec: Some(pod) };
    Job {
        metadata: ObjectMeta { generate_name, ..owned_by(database) },
        spec: Some(JobSpec { template, ..JobSpec::default() }),
        status: None,
    }
}

fn new_pod(database: &Database, name: &str) -> Pod {
    Pod {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..owned_by(database) },
        spec: Some(pod_spec("database")),
        status: None,
    }
}

/// Returns a spec with one container, which is named after its image.
fn pod_spec(image: &str) -> PodSpec {
    let container =
        Container { name: image.to_owned(), image: Some(image.to_owned()), ..Container::default() };
    PodSpec { containers: vec![container], ..PodSpec::default() }
}

fn owned_by(owner: &Database) -> ObjectMeta {
    let owner_references = owner.controller_owner_ref(&()).map(|reference| vec![reference]);
    ObjectMeta { owner_references, ..ObjectMeta::default() }
}

fn is_owned(object: &impl Resource, owner: &Database) -> bool {
    object.owner_references().iter().any(|reference| Some(&reference.uid) == owner.metadata.uid.as_ref())
}
