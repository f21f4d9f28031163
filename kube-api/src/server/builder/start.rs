//! Starts the API server that a [`Builder`] describes: checks the store, then starts each layer in order.

use std::sync::Arc;

use kube_api_http::BuildError;
use kube_api_http::config::Config;
use kube_api_kinds::kinds::{self, Kinds};
use kube_api_storage::encrypt::{EncryptedStore, Encryption};
use kube_api_storage::level::ClusterVersionRecord;
use kube_api_storage::reload::{self, ConfigReloadMetrics};
use kube_api_storage::stock::{self, StoreTranslation, UpstreamKeyTranslation, UpstreamValueTranslation};
use kube_api_storage::survey::StartupStoreScan;
use kube_store::Store;

use super::{Builder, InProcessApi};
use crate::bootstrap::{self, BootstrapOptions, ClusterRoleAggregator, timed_phase};
use crate::catalog::aggregated::AggregatedApi;
use crate::extension::peer::PeerProxy;
use crate::extension::{aggregate, crd};
use crate::net::node::reverse::NodeTunnels;
use crate::policy::admission::Admission;
use crate::policy::audit::Auditor;
use crate::policy::auth::{self, Authenticator, AuthorizationMode};
use crate::registry::Registry;
use crate::server::heavy::CpuHeavyRequestPool;
use crate::server::inflight::InFlightLimiter;
use crate::server::metrics::{ApiServerMetrics, InstrumentedStore};
use crate::server::request_memory::RequestMemory;
use crate::server::shutdown::ShutdownState;
use crate::server::{ApiServer, ApiServerState, compaction, zpages};

/// The multiplier of Fibonacci hashing, which spreads a small number over all 64 bits.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// The findings of the preflight check.
struct Preflight {
    /// The kinds to serve, as the cluster's Kubernetes version has them.
    kinds: Arc<Kinds>,
    /// Whether the store belongs to a cluster that upstream Kubernetes has created.
    is_stock: bool,
}

impl Builder {
    pub(super) async fn start(mut self) -> Result<ApiServer, BuildError> {
        let preflight = self.preflight().await?;
        let reloads = self.reload_metrics();
        let options = self.bootstrap_options();

        // The static admission plugins also see the server's own bootstrap writes.
        let plugins = self.admission.static_plugins(&self.config, &self.authentication.service_accounts);
        let (store, store_metrics) = InstrumentedStore::wrap(self.store);
        let mut registry = start_registry(store, self.encryption, self.config, plugins, preflight);
        let bootstrap::BootstrappedComponents { advertiser, flow } =
            timed_phase("objects", bootstrap::run(&registry, options)).await?;

        // The remaining admission plugins need the authorizer.
        let authenticator = Authenticator::start(&registry, self.authentication, self.headers).await?;
        let chain = &mut registry.admission;
        let reader = &registry.reader;
        let config_file = self.authorization_config_file;
        let authorizer = auth::start(chain, reader, &self.authorization_steps, self.authorizer, config_file);
        let authorizer = timed_phase("authorization", authorizer).await?;
        timed_phase("admission", self.admission.complete(chain, reader, &authorizer)).await?;

        let aggregator =
            if options.create_rbac_defaults { Some(ClusterRoleAggregator::new(&registry)) } else { None };

        // The registry is complete, so it can be shared with the controllers that extend the API.
        let registry = registry.into_shared();
        timed_phase("definitions", crd::start(&registry)).await?;
        register_in_process_apis(&registry, self.apis).await;
        if let Some(advertiser) = &advertiser {
            advertiser.spawn_reconcile_loop(&registry);
        }
        registry.tasks.spawn("authentication ConfigMap", self.trust.publish(Arc::downgrade(&registry)));
        let peers = match self.peer_proxy {
            Some(config) => Some(PeerProxy::start(&registry, config, self.proxy_client.clone()).await?),
            None => None,
        };
        let aggregation = aggregate::start(&registry, self.nodes.clone(), self.proxy_client);
        timed_phase("aggregation", aggregation).await?;

        let mut metrics = ApiServerMetrics::new(&registry, store_metrics);
        reload::register(metrics.registry(), reloads);
        let audit = self.audit.map(|(policy, sink)| {
            Arc::new(Auditor::new(policy, sink, registry.config.clock, metrics.registry()))
        });

        let state = ApiServerState {
            audit,
            tracer: self.identity.tracer(&registry)?,
            identity_lease: self.identity.start_lease(&registry),
            zpages: zpages::describe(&registry.config, self.flags),
            in_flight: InFlightLimiter::new(&registry.config),
            memory: RequestMemory::new(&registry.config),
            registry,
            authenticator,
            authorizer,
            node_connector: self.nodes,
            node_tunnels: NodeTunnels::default(),
            heavy_pool: CpuHeavyRequestPool::new(),
            metrics,
            flow,
            shutdown: ShutdownState::default(),
            advertiser,
            local_components: self.local_components,
            peers,
        };
        Ok(finish_startup(state, aggregator))
    }

    /// Validates the settings, checks that all stored data is readable, and determines the Kubernetes version to
    /// serve.
    async fn preflight(&mut self) -> Result<Preflight, BuildError> {
        self.config.validate()?;
        self.admission.config.validate()?;

        self.advance_seed().await?;
        let key_translation = self.translate_stock_keys().await?;

        let record = ClusterVersionRecord::read(&*self.store).await?;
        let level = record.choose(self.level_settings.level, self.config.initial_level);
        self.config.feature_gates = self.config.feature_gates.clone().at(level)?;
        let kinds = kinds::adapt((self.level_settings.kinds)(level)?, self.config.feature_gates.behavior());
        self.check_rbac_kinds(&kinds)?;

        let scan = StartupStoreScan {
            kinds: &kinds,
            encryption: self.encryption.as_ref(),
            requires_keys: self.config.require_decryptable,
            stock: key_translation.as_ref(),
        };
        scan.check(&*self.store).await?;

        // Raising the version is permanent, so it comes after all checks.
        record.raise(&*self.store, level).await?;
        (self.level_settings.observer)(level);
        Ok(Preflight { kinds, is_stock: key_translation.is_some() })
    }

    /// Mixes the store's revision into the seed, so that a restarted server does not repeat the UIDs and
    /// names of its previous run. An empty store, at revision 0 or 1, leaves the seed unchanged.
    async fn advance_seed(&mut self) -> kube_store::Result<()> {
        if let Some(seed) = &mut self.config.seed {
            let revision = self.store.head().await?;
            let writes = revision.max(1).abs_diff(1);
            *seed ^= writes.wrapping_mul(GOLDEN_RATIO);
        }
        Ok(())
    }

    /// Wraps the store to translate its keys, if it belongs to a cluster that upstream Kubernetes has created.
    /// Returns the translation.
    async fn translate_stock_keys(&mut self) -> Result<Option<UpstreamKeyTranslation>, BuildError> {
        let prefix = self.config.stock_prefix.as_deref().unwrap_or(stock::PREFIX);
        let translation = UpstreamKeyTranslation::detect(&*self.store, prefix).await?;

        if let Some(translation) = &translation {
            tracing::debug!(prefix, "serving the store of an upstream cluster");
            self.store = translation.clone().over(Arc::clone(&self.store));
        } else if self.config.stock_prefix.is_some() {
            return Err(BuildError::IncompatibleData(format!(
                "the store has no stock cluster below {prefix}"
            )));
        }

        self.encryption = self.encryption.take().map(|encryption| encryption.with_keys(translation.clone()));
        Ok(translation)
    }

    /// Fails if RBAC is to authorize requests although no role or binding could ever exist. If RBAC is only the
    /// default and none of its kinds is served, it is replaced instead.
    fn check_rbac_kinds(&mut self, kinds: &Kinds) -> Result<(), BuildError> {
        let mut missing = Vec::new();
        for &(group, plural) in auth::rbac::KINDS {
            if kinds.find(group, "v1", plural).is_none() {
                missing.push(plural);
            }
        }

        if self.is_rbac_optional && missing.len() == auth::rbac::KINDS.len() {
            tracing::debug!("the RBAC kinds are not served, so the system authorizer replaces RBAC");
            self.authorization_steps = vec![auth::AuthorizationStep::Own(Arc::new(auth::SystemAuthorizer))];
        }

        if self.has_rbac()
            && let Some(&plural) = missing.first()
        {
            return Err(BuildError::MissingRbacKind(plural));
        }
        Ok(())
    }

    fn has_rbac(&self) -> bool {
        auth::has_mode(&self.authorization_steps, AuthorizationMode::Rbac)
    }

    fn bootstrap_options(&self) -> BootstrapOptions {
        BootstrapOptions {
            create_rbac_defaults: self.has_rbac(),
            create_flow_control_defaults: self.config.priority_and_fairness,
            endpoints: self.config.endpoint_reconciler,
        }
    }

    /// Returns the reload statistics of the watched configuration files.
    fn reload_metrics(&self) -> Vec<Arc<ConfigReloadMetrics>> {
        let mut metrics = Vec::new();
        if let Some(file) = &self.authentication.file {
            metrics.push(file.reloads());
        }
        if let Some(file) = &self.authorization_config_file {
            metrics.push(file.reloads());
        }
        if let Some(encryption) = &self.encryption {
            metrics.push(encryption.reloads());
        }
        metrics
    }
}

/// Adds encryption and upstream's encoding to the store where they apply, and starts the registry over it.
fn start_registry(
    mut store: Arc<dyn Store>,
    encryption: Option<Encryption>,
    config: Config,
    admission_plugins: Vec<Arc<dyn Admission>>,
    preflight: Preflight,
) -> Registry {
    let encrypted =
        encryption.map(|encryption| Arc::new(EncryptedStore::new(Arc::clone(&store), encryption)));
    if let Some(encrypted) = encrypted.clone() {
        store = encrypted;
    }

    // Upstream encrypts its own encoding of an object, so the translation lies above the encryption.
    if preflight.is_stock {
        store = UpstreamValueTranslation::new(config.feature_gates.level()).over(store);
    }

    let mut registry = Registry::start(store, preflight.kinds, config, admission_plugins);
    registry.encrypted = encrypted;
    registry.pool.has_bitmap = preflight.is_stock;
    registry
}

async fn register_in_process_apis(registry: &Registry, apis: Vec<InProcessApi>) {
    for InProcessApi { group, version, service } in apis {
        let api = AggregatedApi::in_process(group, version, service).await;
        registry.shared_catalog.register_in_process_api(api);
    }
}

/// Turns the state into a server, and spawns compaction and the reconcilers of the mandatory FlowSchemas and the
/// aggregated ClusterRoles.
fn finish_startup(mut state: ApiServerState, aggregator: Option<ClusterRoleAggregator>) -> ApiServer {
    register_optional_metrics(&mut state);
    supervise_backends(&state);
    compaction::start(&state.registry);

    // The reconcilers get weak references, so that they do not keep the server alive.
    let state = Arc::new(state);
    if let Some(flow) = &state.flow {
        let controller = bootstrap::flow::FlowControlConfigController::new(flow);
        state.registry.tasks.spawn("flow control configuration", controller.run(Arc::downgrade(&state)));
    }
    if let Some(aggregator) = aggregator {
        state.registry.tasks.spawn("ClusterRole aggregation", aggregator.run(Arc::downgrade(&state)));
    }
    ApiServer(state)
}

/// Registers the metrics of the features that a server may lack.
fn register_optional_metrics(state: &mut ApiServerState) {
    let metrics = state.metrics.registry();
    reload::register(metrics, state.registry.admission.manifest_reloads.iter().cloned());
    crate::net::egress::register_metrics(metrics);

    match &state.flow {
        Some(flow) => flow.register_metrics(metrics),
        None => state.in_flight.register(metrics),
    }
    if let Some(tokens) = &state.authenticator.tokens
        && let Some(signer) = &tokens.external
    {
        signer.register_metrics(metrics);
    }
    if let Some(peers) = &state.peers {
        peers.register_metrics(metrics);
    }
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
