//! Building a server.

use futures::future::BoxFuture;
use std::convert::Infallible;
use std::sync::Arc;

use http::{Request, Response};
use kube_api_kinds::kinds::Kinds;
use kube_api_pki::pki::Identity;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::body::Body;
use kube_api_storage::config::Config;
use kube_api_storage::encrypt::{EncryptedStore, Encryption};
use kube_api_storage::level::Record;
use kube_api_storage::reload;
use kube_api_storage::reload::{Reloads, Watched};
use kube_api_storage::stock::{self, Keys, Translation, Values};
use kube_api_storage::survey::Survey;
use kube_store::Store;
use tokio::sync::watch;
use tower::Service;
use tower::util::BoxCloneSyncService;

use super::closing::Closing;
use super::components::Here;
use super::heavy::Heavy;
use super::inflight::InFlight;
use super::level::Wishes;
use super::{ApiServer, Inner};
use crate::bootstrap::advertise::EndpointReconciler;
use crate::bootstrap::{self, Aggregator, Wanted, part};
use crate::catalog::aggregated::{Api, InProcessService};
use crate::extension::aggregate;
use crate::extension::aggregate::Trust;
use crate::net::node::NodeConnector;
use crate::net::serve::FrontProxies;
use crate::policy::admission::{Admission, AdmissionConfig, Lineup, PodSecurityConfig};
use crate::policy::audit::{AuditSink, Auditing, Policy};
use crate::policy::auth;
use crate::policy::auth::{
    Authentication, Authenticator, AuthorizationFile, AuthorizationMode, AuthorizationStep, Authorizer,
    RequestHeaders,
};
use crate::registry::Registry;
use crate::server::metrics::{MeasuredStore, Metrics};

/// Builds an [`ApiServer`].
#[derive(Debug)]
pub struct Builder {
    store: Arc<dyn Store>,
    config: Config,
    wishes: Wishes,
    authentication: Authentication,
    authorizer: Option<Arc<dyn Authorizer>>,
    steps: Vec<AuthorizationStep>,
    steps_file: Option<Watched>,
    admission: Lineup,
    nodes: Option<Arc<dyn NodeConnector>>,
    apis: Vec<(String, String, InProcessService)>,
    proxy_client: (Option<Identity>, Option<Arc<crate::serve::IdentityFiles>>),
    headers: RequestHeaders,
    trust: Trust,
    audit: Option<(Policy, Arc<dyn AuditSink>)>,
    encryption: Option<Encryption>,
    requires_keys: bool,
    stock_prefix: Option<String>,
    has_flow: bool,
    here: Here,
    endpoints: EndpointReconciler,
}

impl Builder {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            store,
            config: Config::default(),
            wishes: Wishes::default(),
            authentication: Authentication::default(),
            authorizer: None,
            steps: Vec::new(),
            steps_file: None,
            admission: Lineup::default(),
            nodes: None,
            apis: Vec::new(),
            proxy_client: (None, None),
            headers: RequestHeaders::default(),
            trust: Trust::default(),
            audit: None,
            encryption: None,
            requires_keys: false,
            stock_prefix: None,
            has_flow: false,
            here: Here::default(),
            endpoints: EndpointReconciler::default(),
        }
    }

    /// Lists a component in `kubectl get componentstatuses` that works in this process, with what `check` says when somebody asks: nothing if it
    /// is well, or else why not. Default: the store, and the scheduler and the controllers that renew a lease.
    #[must_use]
    pub fn component(
        mut self,
        name: impl Into<String>,
        check: impl Fn() -> std::result::Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.here.add(name.into(), check);
        self
    }

    /// Settings. Default: [`Config::default`].
    #[must_use]
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self
    }

    /// The minor version of Kubernetes to serve. It is recorded in the store, and raises the level of an existing cluster for good:
    /// a server that asks for less than its cluster has logs a warning and serves the cluster's level. Default: the cluster's
    /// level, or for an empty store [`Builder::initial_level`].
    #[doc(alias = "emulated_version")]
    #[must_use]
    pub fn level(mut self, level: Level) -> Self {
        self.wishes.level = Some(level);
        self
    }

    /// The level of a new cluster; an existing one keeps its own. Default: 1.35.
    #[must_use]
    pub fn initial_level(mut self, level: Level) -> Self {
        self.wishes.initial = level;
        self
    }

    /// The kinds that are served from the start, see [`ApiServer::add_kinds`] for others. Default: [`Kinds::at`] the server's level,
    /// which built-in kinds have to be of. Whatever is about a kind that is not among them does not happen: without namespaces,
    /// objects live in any that somebody names.
    #[must_use]
    pub fn kinds(self, kinds: Arc<Kinds>) -> Self {
        self.kinds_at(move |_| Ok(Arc::clone(&kinds)))
    }

    /// [`Builder::kinds`] for a program that serves whichever level its store has.
    #[must_use]
    pub fn kinds_at(mut self, kinds: impl Fn(Level) -> Result<Arc<Kinds>> + Send + Sync + 'static) -> Self {
        self.wishes.kinds = Box::new(kinds);
        self
    }

    /// How requests are authenticated. Default: [`Authentication::default`].
    #[must_use]
    pub fn authentication(mut self, authentication: Authentication) -> Self {
        self.authentication = authentication;
        self
    }

    /// Sets the authorizer. Default: [`SystemAuthorizer`](crate::policy::auth::SystemAuthorizer).
    #[must_use]
    pub fn authorizer(mut self, authorizer: Arc<dyn Authorizer>) -> Self {
        self.authorizer = Some(authorizer);
        self
    }

    /// Enables upstream's authorization modes, tried in order until one allows the request; an authorizer set with
    /// [`Builder::authorizer`] runs before them. With [`AuthorizationMode::Rbac`] the server creates the default roles
    /// and bindings. Default: none.
    #[doc(alias = "authorization_mode")]
    #[must_use]
    pub fn authorization(self, modes: impl IntoIterator<Item = AuthorizationMode>) -> Self {
        self.authorizers(modes.into_iter().map(AuthorizationStep::from))
    }

    /// Sets the authorizer chain, in order: upstream's modes mixed with other authorizers.
    #[must_use]
    pub fn authorizers(mut self, steps: impl IntoIterator<Item = AuthorizationStep>) -> Self {
        self.steps = steps.into_iter().collect();
        self
    }

    /// Takes the authorizer chain from a configuration file, which is reloaded when it changes.
    #[doc(alias = "authorization_config")]
    #[must_use]
    pub fn authorization_file(mut self, file: AuthorizationFile) -> Self {
        self.steps.clone_from(&file.authorizers);
        self.steps_file = Some(file.watched());
        self
    }

    /// Adds an admission plugin, after the built-in ones and before policies and webhooks.
    #[must_use]
    pub fn admission(mut self, step: Arc<dyn Admission>) -> Self {
        self.admission.own.push(step);
        self
    }

    /// Adds an admission plugin before the one with this name: one of upstream's, such as `ServiceAccount` or
    /// `ValidatingAdmissionPolicy` (which runs after all mutating plugins), or a custom one. [`Builder::build`] lists
    /// the names if there is no such plugin.
    #[must_use]
    pub fn admission_before(mut self, name: impl Into<String>, step: Arc<dyn Admission>) -> Self {
        self.admission.placed.push((name.into(), step));
        self
    }

    /// Which of upstream's admission plugins are enabled. Default: upstream's defaults.
    #[must_use]
    pub fn admission_config(mut self, config: AdmissionConfig) -> Self {
        self.admission.config = config;
        self
    }

    /// Configures Pod Security admission. Default: what the labels of each namespace say.
    #[must_use]
    pub fn pod_security(mut self, standards: PodSecurityConfig) -> Self {
        self.admission.standards = standards;
        self
    }

    /// How to reach kubelets for logs, exec, attach and port-forward. Default: they are unreachable.
    #[doc(alias = "kubelet_client")]
    #[must_use]
    pub fn node_connector(mut self, nodes: Arc<dyn NodeConnector>) -> Self {
        self.nodes = Some(nodes);
        self
    }

    /// The client certificate that this server presents to aggregated API servers so that they trust its identity
    /// headers; it must be signed by their request-header CA. Default: none, and they reject every request that needs
    /// permissions.
    #[must_use]
    pub fn proxy_client(mut self, identity: Identity) -> Self {
        self.proxy_client = (Some(identity), None);
        self
    }

    /// [`Builder::proxy_client`] with a certificate that may be renewed while the server runs.
    #[must_use]
    pub fn proxy_client_files(mut self, files: Arc<crate::serve::IdentityFiles>) -> Self {
        self.proxy_client = (None, Some(files));
        self
    }

    /// The client CA, as PEM. It is published to aggregated API servers in the ConfigMap
    /// `kube-system/extension-apiserver-authentication`, so that they authenticate the same clients. Default: none.
    #[doc(alias = "client_ca")]
    #[must_use]
    pub fn client_authority(mut self, ca_pem: impl Into<String>) -> Self {
        self.trust.client_ca = ca_pem.into();
        self
    }

    /// Sets a client CA that may change at runtime:
    /// [`ServeConfig::client_ca`](crate::net::serve::ServeConfig::client_ca) is the one that new connections are
    /// verified against.
    #[doc(alias = "client_ca")]
    #[must_use]
    pub fn client_authorities(mut self, authorities: watch::Receiver<Arc<str>>) -> Self {
        self.trust.client_cas = Some(authorities);
        self
    }

    /// Request-header authentication: which headers are trusted, and from which front proxies. They reach this server
    /// through [`ServeConfig::front_proxies`](crate::net::serve::ServeConfig::front_proxies); aggregated API servers
    /// are told to trust the same proxies, so [`Builder::proxy_client`] should be signed by that CA. Default: no front
    /// proxies.
    #[doc(alias = "requestheader")]
    #[must_use]
    pub fn front_proxies(mut self, proxies: &FrontProxies, headers: RequestHeaders) -> Self {
        self.trust.proxies = Some((proxies.clone(), headers.clone()));
        self.headers = headers;
        self
    }

    /// Leaves one version of an API group to a service in this process, as [`ApiServer::add_aggregated`] does later.
    #[must_use]
    pub fn aggregated<S>(mut self, group: impl Into<String>, version: impl Into<String>, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        self.apis.push((group.into(), version.into(), BoxCloneSyncService::new(service)));
        self
    }

    /// Sends the audit events that the policy selects to this sink. Default: no audit logging.
    #[must_use]
    pub fn audit(mut self, policy: Policy, sink: Arc<dyn AuditSink>) -> Self {
        self.audit = Some((policy, sink));
        self
    }

    /// Which objects are encrypted in the store, and how. Default: none.
    #[must_use]
    pub fn encryption(mut self, encryption: Encryption) -> Self {
        self.encryption = Some(encryption);
        self
    }

    /// Refuses to start over objects whose encryption key is missing. Default: it starts, and reading their resource is an error.
    #[must_use]
    pub fn require_decryptable(mut self) -> Self {
        self.requires_keys = true;
        self
    }

    /// Serves the stock cluster that has this `--etcd-prefix` in the store, or fails to start. One below `/registry` is found without this.
    ///
    /// A stock cluster's data stays in upstream's keys and encodings, so a kube-apiserver can run beside this server, or after it.
    #[must_use]
    pub fn stock_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.stock_prefix = Some(prefix.into());
        self
    }

    /// Enables API Priority and Fairness: `FlowSchema`s and `PriorityLevelConfiguration`s decide which requests are
    /// served under overload, and the default ones are created. The sum of [`Config::max_requests_inflight`] and
    /// [`Config::max_mutating_requests_inflight`] is then the number of seats to share. Default: each of the two is a
    /// limit, and requests beyond it are rejected.
    #[doc(alias = "APF")]
    #[must_use]
    pub fn priority_and_fairness(mut self) -> Self {
        self.has_flow = true;
        self
    }

    /// How the endpoints of the Service `kubernetes` are maintained when several servers share one store. Default:
    /// [`EndpointReconciler::Lease`].
    #[must_use]
    pub fn endpoint_reconciler(mut self, endpoints: EndpointReconciler) -> Self {
        self.endpoints = endpoints;
        self
    }

    /// Starts the watch caches and creates what every cluster has: the system's namespaces and priority classes, the
    /// `kubernetes` service. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// When settings do not make sense or the store does not answer; before any write, when it holds another server's data.
    pub fn build(self) -> BoxFuture<'static, Result<ApiServer>> {
        // An async function's code belongs to whoever polls it: boxed here, it is compiled in this crate, once.
        Box::pin(self.start())
    }

    /// What becomes of files that change.
    fn reloads(&self) -> [Option<Arc<Reloads>>; 3] {
        [
            self.authentication.file.as_ref().map(|file| file.reloads()),
            self.steps_file.as_ref().map(Watched::reloads),
            self.encryption.as_ref().map(Encryption::reloads),
        ]
    }

    /// Checks that the store can be read whole, and settles the level. A stock cluster's store is from now on seen through its keys.
    /// Returns the kinds, and whether it is one.
    async fn survey(&mut self) -> Result<(Arc<Kinds>, bool)> {
        let keys = Keys::detect(&*self.store, self.stock_prefix.as_deref().unwrap_or(stock::PREFIX)).await?;
        match (&keys, &self.stock_prefix) {
            (Some(keys), _) => self.store = keys.clone().over(Arc::clone(&self.store)),
            (None, Some(prefix)) => {
                return Err(Error::Unavailable(format!("the store has no stock cluster below {prefix}")));
            }
            (None, None) => {}
        }
        self.encryption = self.encryption.take().map(|encryption| encryption.with_keys(keys.clone()));
        let record = Record::read(&*self.store).await?;
        let level = record.choose(self.wishes.level, self.wishes.initial);
        self.config.feature_gates = self.config.feature_gates.clone().at(level)?;
        let (kinds, encryption) = (self.wishes.kinds(level)?, self.encryption.as_ref());
        let survey =
            Survey { kinds: &kinds, encryption, requires_keys: self.requires_keys, stock: keys.as_ref() };
        survey.check(&*self.store).await?;
        record.raise(&*self.store, level).await?;
        Ok((kinds, keys.is_some()))
    }

    async fn start(mut self) -> Result<ApiServer> {
        self.config.validate()?;
        self.admission.config.validate()?;
        let (kinds, is_stock) = self.survey().await?;
        let clock = self.config.clock;
        let reloads = self.reloads();
        let (plain, calls) = MeasuredStore::over(self.store);
        let encrypted =
            self.encryption.map(|encryption| Arc::new(EncryptedStore::new(Arc::clone(&plain), encryption)));
        let store = encrypted.clone().map_or(plain, |store| store as Arc<dyn Store>);
        let store = if is_stock { Values::new(self.config.feature_gates.level()).over(store) } else { store };
        let steps = self.admission.first(&self.config);
        let mut registry = Registry::start(store, kinds, self.config, steps);
        (registry.encrypted, registry.pool.has_bitmap) = (encrypted, is_stock);
        let in_flight = InFlight::new(&registry.config);
        let has_roles = auth::has(&self.steps, AuthorizationMode::Rbac);
        let wanted = Wanted { has_roles, has_flow: self.has_flow, endpoints: self.endpoints };
        let (advertiser, flow) = part("objects", bootstrap::run(&registry, wanted)).await?;
        let authenticator = Authenticator::start(&registry, self.authentication, self.headers).await?;
        let (chain, reader) = (&mut registry.admission, &registry.reader);
        let authorizer = auth::start(chain, reader, &self.steps, self.authorizer, self.steps_file);
        let authorizer = part("authorization", authorizer).await?;
        part("admission", self.admission.complete(chain, reader, &authorizer)).await?;
        let aggregator = has_roles.then(|| Aggregator::new(&registry));
        let registry = Arc::new(registry);
        part("definitions", crate::extension::crd::start(&registry)).await?;
        for (group, version, service) in self.apis {
            registry.served.answer(Api::in_process(group, version, service).await);
        }
        advertiser.iter().for_each(|advertiser| advertiser.follow(&registry));
        tokio::spawn(self.trust.publish(Arc::downgrade(&registry)));
        part("aggregation", aggregate::start(&registry, self.nodes.clone(), self.proxy_client)).await?;
        let mut metrics = Metrics::new(&registry, calls);
        reload::register(metrics.registry(), reloads.into_iter().flatten());
        match &flow {
            Some(flow) => flow.register(metrics.registry()),
            None => in_flight.register(metrics.registry()),
        }
        let auditing = |(policy, sink)| Arc::new(Auditing::new(policy, sink, clock, metrics.registry()));
        let audit = self.audit.map(auditing);
        let inner = Arc::new(Inner {
            registry,
            authenticator,
            authorizer,
            nodes: self.nodes,
            in_flight,
            heavy: Heavy::new(),
            metrics,
            audit,
            flow,
            closing: Closing::default(),
            advertiser,
            here: self.here,
        });
        spawn_reconcilers(&inner, aggregator);
        Ok(ApiServer(inner))
    }
}

/// Starts what keeps the mandatory flow schemas and the aggregated ClusterRoles up to date.
fn spawn_reconcilers(inner: &Arc<Inner>, aggregator: Option<Aggregator>) {
    if let Some(flow) = &inner.flow {
        tokio::spawn(bootstrap::flow::Keeper::new(flow).run(Arc::downgrade(inner)));
    }
    if let Some(aggregator) = aggregator {
        tokio::spawn(aggregator.run(Arc::downgrade(inner)));
    }
}
