//! Starts the API server that a [`Builder`] describes: checks the store, then starts each layer in order.

use std::sync::Arc;

use futures::future::OptionFuture;
use kube_api_http::BuildError;
use kube_api_kinds::kinds::{self, Kinds};
use kube_api_storage::encrypt::{EncryptedStore, Encryption};
use kube_api_storage::level::ClusterVersionRecord;
use kube_api_storage::reload::{self, ConfigReloadMetrics, WatchedConfigFile};
use kube_api_storage::stock::{self, StoreTranslation, UpstreamKeyTranslation, UpstreamValueTranslation};
use kube_api_storage::survey::StartupStoreScan;
use kube_store::Store;

use super::Builder;
use crate::bootstrap::{self, BootstrapOptions, ClusterRoleAggregator, timed_phase};
use crate::catalog::aggregated::{AggregatedApi, InProcessService};
use crate::extension::aggregate;
use crate::extension::peer::PeerProxy;
use crate::policy::audit::Auditor;
use crate::policy::auth::{self, Authenticator, AuthorizationMode};
use crate::registry::Registry;
use crate::server::heavy::CpuHeavyRequestPool;
use crate::server::inflight::InFlightLimiter;
use crate::server::metrics::{ApiServerMetrics, InstrumentedStore};
use crate::server::request_memory::RequestMemory;
use crate::server::shutdown::ShutdownState;
use crate::server::{ApiServer, ApiServerState, compaction, zpages};

impl Builder {
    /// Returns the reload statistics of the watched configuration files.
    fn reloads(&self) -> [Option<Arc<ConfigReloadMetrics>>; 3] {
        [
            self.authentication.file.as_ref().map(|file| file.reloads()),
            self.authorization_config_file.as_ref().map(WatchedConfigFile::reloads),
            self.encryption.as_ref().map(Encryption::reloads),
        ]
    }

    /// Checks that all stored data is readable and determines the Kubernetes version to serve. Wraps the
    /// store of a cluster created by upstream Kubernetes to translate its keys. Returns the kinds, and
    /// whether the store is such a cluster's.
    async fn preflight(&mut self) -> Result<(Arc<Kinds>, bool), BuildError> {
        self.advance_seed().await?;
        let keys = UpstreamKeyTranslation::detect(
            &*self.store,
            self.config.stock_prefix.as_deref().unwrap_or(stock::PREFIX),
        )
        .await?;
        match (&keys, &self.config.stock_prefix) {
            (Some(keys), _) => self.store = keys.clone().over(Arc::clone(&self.store)),
            (None, Some(prefix)) => {
                return Err(BuildError::IncompatibleData(format!(
                    "the store has no stock cluster below {prefix}"
                )));
            }
            (None, None) => {}
        }
        self.encryption = self.encryption.take().map(|encryption| encryption.with_keys(keys.clone()));
        let record = ClusterVersionRecord::read(&*self.store).await?;
        let level = record.choose(self.level_settings.level, self.config.initial_level);
        self.config.feature_gates = self.config.feature_gates.clone().at(level)?;
        let kinds = kinds::adapt((self.level_settings.kinds)(level)?, self.config.feature_gates.behavior());
        self.check_rbac_kinds(&kinds)?;
        let survey = StartupStoreScan {
            kinds: &kinds,
            encryption: self.encryption.as_ref(),
            requires_keys: self.config.require_decryptable,
            stock: keys.as_ref(),
        };
        survey.check(&*self.store).await?;
        record.raise(&*self.store, level).await?;
        (self.level_settings.observer)(level);
        Ok((kinds, keys.is_some()))
    }

    /// Mixes the store's revision into the seed, so that a restarted server does not repeat the UIDs and
    /// names of its previous run. An empty store, at revision 0 or 1, leaves the seed unchanged.
    async fn advance_seed(&mut self) -> kube_store::Result<()> {
        if let Some(seed) = &mut self.config.seed {
            let writes = self.store.head().await?.max(1).abs_diff(1);
            *seed ^= writes.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
        Ok(())
    }

    fn has_rbac(&self) -> bool {
        auth::has_mode(&self.authorization_steps, AuthorizationMode::Rbac)
    }

    /// Fails if RBAC is to authorize requests although no role or binding could ever exist.
    fn check_rbac_kinds(&mut self, kinds: &Kinds) -> Result<(), BuildError> {
        let is_missing = |(group, plural): &&(&str, &str)| kinds.find(group, "v1", plural).is_none();
        if self.is_rbac_optional && auth::rbac::KINDS.iter().all(|kind| is_missing(&kind)) {
            self.authorization_steps = vec![auth::AuthorizationStep::Own(Arc::new(auth::SystemAuthorizer))];
        }

        match auth::rbac::KINDS.iter().find(is_missing) {
            Some((_, plural)) if self.has_rbac() => Err(BuildError::MissingRbacKind(plural)),
            _ => Ok(()),
        }
    }

    fn bootstrap_options(&self) -> BootstrapOptions {
        BootstrapOptions {
            create_rbac_defaults: self.has_rbac(),
            create_flow_control_defaults: self.config.priority_and_fairness,
            endpoints: self.config.endpoint_reconciler,
        }
    }

    fn validate_config(&self) -> Result<(), BuildError> {
        self.config.validate()?;
        self.admission.config.validate()?;
        Ok(())
    }

    pub(super) async fn start(mut self) -> Result<ApiServer, BuildError> {
        self.validate_config()?;
        let (kinds, is_stock) = self.preflight().await?;
        let clock = self.config.clock;
        let reloads = self.reloads();
        let bootstrap = self.bootstrap_options();
        let (plain, calls) = InstrumentedStore::wrap(self.store);
        let encrypted = self.encryption.map(|keys| Arc::new(EncryptedStore::new(Arc::clone(&plain), keys)));
        let store = encrypted.clone().map_or(plain, |store| store as Arc<dyn Store>);
        let level = self.config.feature_gates.level();
        let store = if is_stock { UpstreamValueTranslation::new(level).over(store) } else { store };
        let admission_plugins =
            self.admission.static_plugins(&self.config, &self.authentication.service_accounts);
        let mut registry = Registry::start(store, kinds, self.config, admission_plugins);
        registry.encrypted = encrypted;
        registry.pool.has_bitmap = is_stock;
        let (advertiser, flow) = timed_phase("objects", bootstrap::run(&registry, bootstrap)).await?;
        let authenticator = Authenticator::start(&registry, self.authentication, self.headers).await?;
        let chain = &mut registry.admission;
        let reader = &registry.reader;
        let config_file = self.authorization_config_file;
        let authorizer = auth::start(chain, reader, &self.authorization_steps, self.authorizer, config_file);
        let authorizer = timed_phase("authorization", authorizer).await?;
        timed_phase("admission", self.admission.complete(chain, reader, &authorizer)).await?;
        let aggregator = bootstrap.create_rbac_defaults.then(|| ClusterRoleAggregator::new(&registry));
        let registry = registry.into_shared();
        timed_phase("definitions", crate::extension::crd::start(&registry)).await?;
        register_in_process_apis(&registry, self.apis).await;
        advertiser.iter().for_each(|advertiser| advertiser.spawn_reconcile_loop(&registry));
        registry.tasks.spawn("authentication ConfigMap", self.trust.publish(Arc::downgrade(&registry)));
        let peers =
            self.peer_proxy.map(|config| PeerProxy::start(&registry, config, self.proxy_client.clone()));
        let peers = OptionFuture::from(peers).await.transpose()?;
        let aggregation = aggregate::start(&registry, self.nodes.clone(), self.proxy_client);
        timed_phase("aggregation", aggregation).await?;
        let mut metrics = ApiServerMetrics::new(&registry, calls);
        reload::register(metrics.registry(), reloads.into_iter().flatten());
        let auditing = |(policy, sink)| Arc::new(Auditor::new(policy, sink, clock, metrics.registry()));
        let state = ApiServerState {
            audit: self.audit.map(auditing),
            tracer: self.identity.tracer(&registry)?,
            identity_lease: self.identity.start_lease(&registry),
            zpages: zpages::describe(&registry.config, self.flags),
            in_flight: InFlightLimiter::new(&registry.config),
            memory: RequestMemory::new(&registry.config),
            registry,
            authenticator,
            authorizer,
            node_connector: self.nodes,
            node_tunnels: Default::default(),
            heavy_pool: CpuHeavyRequestPool::new(),
            metrics,
            flow,
            shutdown: ShutdownState::default(),
            advertiser,
            local_components: self.local_components,
            peers,
        };
        Ok(spawn_reconcilers(ApiServer(Arc::new(with_optional_metrics(state))), aggregator))
    }
}

async fn register_in_process_apis(registry: &Registry, apis: Vec<(String, String, InProcessService)>) {
    for (group, version, service) in apis {
        let api = AggregatedApi::in_process(group, version, service).await;
        registry.shared_catalog.register_in_process_api(api);
    }
}

/// Registers the metrics of the features that a server may lack.
fn with_optional_metrics(mut state: ApiServerState) -> ApiServerState {
    let metrics = state.metrics.registry();
    reload::register(metrics, state.registry.admission.manifest_reloads.iter().cloned());
    crate::net::egress::register_metrics(metrics);
    match &state.flow {
        Some(flow) => flow.register_metrics(metrics),
        None => state.in_flight.register(metrics),
    }
    if let Some(signer) = state.authenticator.tokens.as_ref().and_then(|tokens| tokens.external.as_ref()) {
        signer.register_metrics(metrics);
    }
    if let Some(peers) = &state.peers {
        peers.register_metrics(metrics);
    }
    state
}

/// Spawns compaction and the reconcilers of the mandatory FlowSchemas and the aggregated ClusterRoles, and supervises
/// the tasks that were started before the server.
fn spawn_reconcilers(server: ApiServer, aggregator: Option<ClusterRoleAggregator>) -> ApiServer {
    let inner = &server.0;
    supervise_backends(inner);
    compaction::start(&inner.registry);

    if let Some(flow) = &inner.flow {
        let controller = bootstrap::flow::FlowControlConfigController::new(flow);
        inner.registry.tasks.spawn("flow control configuration", controller.run(Arc::downgrade(inner)));
    }
    if let Some(aggregator) = aggregator {
        inner.registry.tasks.spawn("ClusterRole aggregation", aggregator.run(Arc::downgrade(inner)));
    }
    server
}

/// Makes the server fail with the background tasks of its audit sink and its encryption providers.
fn supervise_backends(state: &ApiServerState) {
    let registry = &state.registry;
    if let Some(auditor) = &state.audit {
        registry.tasks.supervise("audit", &registry.stop, auditor.failure());
    }
    if let Some(store) = &registry.encrypted {
        registry.tasks.supervise("encryption", &registry.stop, store.encryption().failure());
    }
}
