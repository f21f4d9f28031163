//! The controller manager, which runs the configured controllers.

use super::context::{ClientFactory, ControllerContext, ControllerOrigin, ControllerSettings};
use super::descriptors::CONTROLLER_DESCRIPTORS;
use crate::auth::certificates::{Authority, BUILTIN_SIGNERS};
use crate::config::Config;
use crate::config::controller_names;
use crate::error::{Error, Result};
use crate::metrics::Metrics;
use crate::runner::failure_log::FailureLog;
use crate::runner::{Informers, Reconcile};
use futures::future::BoxFuture;
use kube::Client;
use std::collections::BTreeMap;
use std::fmt;
use std::mem::DropGuard;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Runs a cluster's controllers in one process, like kube-controller-manager.
///
/// Each controller starts as soon as its own informers have synced. If the API server does not serve a kind that a
/// controller watches, a warning is logged, the other controllers are unaffected, and it starts once the kind is
/// served.
///
/// # Example
/// This runs one built-in controller. [`Reconcile`] shows how to add your own.
///
/// ```
/// use k8s_openapi::api::core::v1::ServiceAccount;
/// use kube::{Api, runtime::wait::await_condition};
/// use kube_ctrl::{Config, ControllerManager, Metrics};
/// use tokio_util::sync::CancellationToken;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let store = std::sync::Arc::new(kube_store::MemoryStore::new());
/// # let server = kube_api::ApiServer::builder(store).build().await?;
/// # let client = kube::Client::new(server.as_user(kube_api::User::admin()), "default");
/// let metrics = Metrics::default();
/// let config = Config { controllers: vec!["serviceaccount-controller".into()], ..Config::default() };
/// let manager = ControllerManager::new(client.clone(), config).counting(metrics.clone());
/// tokio::spawn(manager.run(CancellationToken::new()));
///
/// let exists = |account: Option<&ServiceAccount>| account.is_some();
/// let created = await_condition(Api::default_namespaced(client), "default", exists);
/// # let created = async { tokio::time::timeout(std::time::Duration::from_secs(60), created).await.unwrap() };
/// assert!(created.await?.is_some());
/// # Ok(())
/// # }
/// ```
pub struct ControllerManager {
    client: Client,
    config: Config,
    signers: BTreeMap<String, Authority>,
    client_factory: Option<ClientFactory>,
    metrics: Metrics,
    ready: watch::Sender<bool>,
    panics: watch::Sender<String>,
    failure_log: Option<FailureLog>,
    custom_controllers: Vec<RegisterControllerFn>,
    decoders: Option<Handle>,
}

/// Registers a custom controller, one that is not in the built-in table.
type RegisterControllerFn = Box<dyn FnOnce(&mut ControllerContext) -> Result<()> + Send + Sync>;

impl fmt::Debug for ControllerManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControllerManager").field("config", &self.config).finish_non_exhaustive()
    }
}

impl ControllerManager {
    /// Creates a manager that uses `client` to reach the API server.
    pub fn new(client: Client, config: Config) -> Self {
        Self {
            client,
            config,
            signers: BTreeMap::new(),
            client_factory: None,
            metrics: Metrics::default(),
            ready: watch::Sender::new(false),
            panics: watch::Sender::default(),
            failure_log: None,
            custom_controllers: Vec::new(),
            decoders: None,
        }
    }

    /// Returns a receiver that changes when a reconcile panics, so that a test can fail at once. The value has the
    /// controller's name and the panic's message. The manager itself keeps running, and retries the key.
    pub fn panics(&self) -> watch::Receiver<String> {
        self.panics.subscribe()
    }

    /// Runs each controller under the service account that it has upstream, limited to that account's RBAC permissions.
    /// `client_of` gets the account's name in `kube-system`, such as `deployment-controller`. The manager's own client
    /// is then used only for the informers and the token controller. Without this call it is used for everything.
    #[doc(alias = "use-service-account-credentials")]
    #[must_use]
    pub fn acting_as(self, client_of: impl Fn(&str) -> Client + Send + Sync + 'static) -> Self {
        Self { client_factory: Some(Arc::new(client_of)), ..self }
    }

    /// Records the controllers' metrics in `metrics`.
    #[doc(alias = "with_metrics")]
    #[must_use]
    pub fn counting(self, metrics: Metrics) -> Self {
        Self { metrics, ..self }
    }

    /// Decodes list responses on this runtime's threads, so that a manager on a single thread starts sooner. The
    /// runtime must outlive the manager.
    #[must_use]
    pub fn decoding_on(self, runtime: Handle) -> Self {
        Self { decoders: Some(runtime), ..self }
    }

    /// Signs approved CSRs with this CA. Without a CA they are left to other signers.
    #[must_use]
    pub fn signing(self, authority: Authority) -> Self {
        Self { signers: BUILTIN_SIGNERS.map(|name| (name.to_owned(), authority.clone())).into(), ..self }
    }

    /// Signs the approved CSRs of one signer, such as `kubernetes.io/kubelet-serving`, with this CA.
    ///
    /// # Errors
    /// [`Error::Config`] if it is not one of the four built-in signers.
    pub fn signing_for(mut self, signer: &str, authority: Authority) -> Result<Self> {
        if !BUILTIN_SIGNERS.contains(&signer) {
            return Err(Error::Config("the signer name is not a built-in Kubernetes signer"));
        }
        self.signers.insert(signer.to_owned(), authority);
        Ok(self)
    }

    /// Adds a custom controller, regardless of [`Config::controllers`]. `make` gets the shared informers, and the
    /// controller starts once those that it requested have synced. For kinds that it requests, the caches hold full
    /// objects; for all others, only the fields that this crate's controllers read, which exclude the data of
    /// most ConfigMaps and Secrets.
    ///
    /// It uses the manager's client, whose [permissions](crate::runner#permissions) must include writing Events.
    #[must_use]
    pub fn with<R: Reconcile>(self, make: impl FnOnce(&Arc<Informers>) -> R + Send + Sync + 'static) -> Self {
        self.with_controller(None, ControllerOrigin::Custom, make)
    }

    /// Adds a custom controller that runs under its own service account when [`ControllerManager::acting_as`] is used.
    #[must_use]
    pub fn with_account<R: Reconcile>(
        self,
        account: &str,
        make: impl FnOnce(&Arc<Informers>) -> R + Send + Sync + 'static,
    ) -> Self {
        self.with_controller(Some(account), ControllerOrigin::Custom, make)
    }

    fn with_controller<R: Reconcile>(
        mut self,
        account: Option<&str>,
        origin: ControllerOrigin,
        make: impl FnOnce(&Arc<Informers>) -> R + Send + Sync + 'static,
    ) -> Self {
        // An empty name from a caller names no account, so the manager's own client is used.
        let account = account.filter(|name| !name.is_empty()).map(str::to_owned);
        // Without a name of its own, the work queue gets the controller's.
        let settings = ControllerSettings { origin, account, queue_names: &[] };
        self.custom_controllers
            .push(Box::new(move |context| context.register(settings, |context| context.add(make))));
        self
    }

    /// Returns a channel that becomes true once the controllers are running, except those whose kinds the API
    /// server does not serve.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Runs until `shutdown`, and returns when every task has ended.
    ///
    /// # Errors
    /// [`crate::Error::Config`] if the configuration is invalid, and [`crate::Error::Panicked`] if a task that the
    /// controllers depend on has panicked. A reconcile that fails or panics is only retried.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        // Box the future so that it is compiled once in this crate, rather than in each crate that polls it.
        Box::pin(self.run_controllers(shutdown))
    }

    async fn run_controllers(self, shutdown: CancellationToken) -> Result<()> {
        self.config.validate()?;
        let shutdown = shutdown.child_token();
        let tasks = TaskTracker::new();
        let mut context = ControllerContext {
            informers: Arc::new(Informers::lean(self.client, self.config.seed, self.decoders)),
            config: self.config.clone(),
            signers: self.signers,
            tasks: tasks.clone(),
            shutdown: shutdown.clone(),
            client_factory: self.client_factory,
            settings: ControllerSettings::default(),
            metrics: self.metrics,
            queues: Vec::new(),
            panics: self.panics,
            failure_log: self.failure_log,
            pending: Vec::new(),
        };
        // Handlers read other informers, and these reference cycles would keep every cache in memory.
        let _handlers = DropGuard::new(context.informers.clone(), |informers| informers.remove_handlers());
        for descriptor in CONTROLLER_DESCRIPTORS.iter().filter(|descriptor| self.config.runs(descriptor.name))
        {
            let names = controller_names::names(descriptor.name);
            let settings = ControllerSettings {
                origin: ControllerOrigin::BuiltIn,
                account: names.account.map(str::to_owned),
                queue_names: names.queues,
            };
            context.register(settings, descriptor.start)?;
        }
        for register in self.custom_controllers {
            register(&mut context)?;
        }

        // This covers only the informers that have been requested, so it follows all controllers.
        context.informers.register_metrics(&context.metrics);

        let queues = context.queues.clone();
        let critical = context.informers.critical_tasks();
        let running = async {
            context.start_controllers().await;
            self.ready.send_replace(true);
            std::future::pending().await
        };
        let result = tokio::select! {
            result = running => result,
            () = shutdown.cancelled() => Ok(()),
            panic = critical.panicked() => Err(Error::Panicked(panic)),
        };

        shutdown.cancel();
        // An idle worker waits on its queue, not on the token.
        for queue in &queues {
            queue.close();
        }
        tasks.close();
        tasks.wait().await;
        result
    }
}

/// Like [`ControllerManager::with_account`], for a controller of this workspace that reads only the fields that the
/// built-in controllers read. Decoded `managedFields` alone take several times the memory of a small object.
#[must_use]
pub fn with_built_in<R: Reconcile>(
    manager: ControllerManager,
    account: &str,
    make: impl FnOnce(&Arc<Informers>) -> R + Send + Sync + 'static,
) -> ControllerManager {
    manager.with_controller(Some(account), ControllerOrigin::BuiltIn, make)
}

/// Records in `log` why the manager's custom controllers make no progress.
#[must_use]
pub fn with_failure_log(manager: ControllerManager, log: FailureLog) -> ControllerManager {
    ControllerManager { failure_log: Some(log), ..manager }
}
