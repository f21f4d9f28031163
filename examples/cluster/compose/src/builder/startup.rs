//! Starts a cluster's components one at a time.

use std::mem::take;
use std::sync::Arc;

use futures::future::try_join_all;
use kube_api::ApiServer;
use kube_api::internal::BuilderExt;
use kube_api::kinds::Kinds;
use kube_ctrl::ControllerManager;
use kube_store::{MemoryStore, Store};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Builder;
use super::credentials::{PLACEHOLDER_ROOT_CA, random_key, with_default_key};
use super::election::ElectedComponent;
use crate::clients::{self, ClientFactory, IN_MEMORY_PROVISIONER_ACCOUNT};
use crate::cluster::StopOnDrop;
use crate::component_status::ComponentStatuses;
use crate::defaults::ClusterDefaults;
use crate::kubelets::{KubeletConnector, RemoteKubeletConnector};
use crate::{Cluster, ClusterDnsServer, ComponentAssembler, Error, Node, Result, node, volumes};

/// A partially started cluster whose API server is running. Each method starts a component as configured on
/// the [`Builder`], at most once, and waits until it is ready. Dropping the future does not cancel the start.
#[derive(Debug)]
#[must_use]
pub struct StartingCluster {
    cluster: Cluster,
    remaining: Builder,
    /// The readiness of a scheduler that runs but has not been waited for.
    spawned_scheduler: Option<watch::Receiver<bool>>,
}

impl StartingCluster {
    pub(super) async fn new(mut builder: Builder) -> Result<Self> {
        builder = with_default_credentials(builder);

        let store = match builder.store.clone() {
            Some(store) => store,
            None => default_store()?,
        };
        let clock = builder.clock.unwrap_or(builder.api.clock);
        let seed = builder.seed.or(builder.api.seed);
        builder.api.clock = clock;
        builder.api.seed = seed;

        let kubelets = Arc::new(KubeletConnector::new(RemoteKubeletConnector(builder.connector.take())));
        let roles = ComponentStatuses::default();
        let api = api_builder(&mut builder, store.clone()).await?.node_connector(kubelets.clone());
        // The API server reads the health of elected components from their Leases.
        let api = if builder.candidate.is_some() { api } else { roles.register(api) };
        let api = api.build().await.map_err(Error::for_component("kube-apiserver"))?;

        let supervisor = builder.supervisor.clone().unwrap_or_default();
        let mut transport = clients::direct_transport(api.clone());
        // With the caller's supervisor, the cluster stops with that instead of on drop.
        let mut stop_on_drop = None;
        if builder.supervisor.is_none() {
            let dropped = CancellationToken::new();
            transport = clients::until_dropped(transport, dropped.clone());
            stop_on_drop = Some(Arc::new(StopOnDrop {
                _clients: dropped.drop_guard(),
                _components: supervisor.shutdown().drop_guard(),
            }));
        }
        if let Some(wrap) = builder.transport.take() {
            transport = wrap(transport);
        }

        // A server without the RBAC kinds would forbid every request, and no component would become ready.
        let has_roles = api.kinds().find_any_version("rbac.authorization.k8s.io", "clusterroles").is_some();
        let privileged = builder.privileged || !has_roles;
        let clients = ClientFactory::InProcess { transport: transport.clone(), privileged };
        let assembly = ComponentAssembler::new(clients, supervisor, clock);
        let defaults = Arc::new(cluster_defaults(&mut builder));
        let cluster = Cluster {
            api,
            store,
            assembly,
            transport,
            kubelets,
            roles,
            seed,
            defaults,
            addon_roles: Arc::default(),
            metrics_api: Arc::default(),
            running_nodes: Arc::default(),
            _stop: stop_on_drop,
        };

        supervise_api_server(&cluster);
        if let Some(store) = builder.store.take() {
            crate::store::supervise(store, &cluster.assembly.supervisor);
        }
        Ok(Self::resume(cluster, builder))
    }

    pub(super) fn resume(cluster: Cluster, remaining: Builder) -> Self {
        Self { cluster, remaining, spawned_scheduler: None }
    }

    /// Returns the partially started cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Starts the controller manager. `change` is applied before the builder's customizations.
    ///
    /// # Errors
    /// Returns an error if the controller manager's configuration is invalid.
    pub async fn start_controllers(
        &mut self,
        change: impl FnOnce(ControllerManager) -> ControllerManager,
    ) -> Result<()> {
        let builder = &mut self.remaining;
        if builder.no_controllers {
            return Ok(());
        }
        builder.no_controllers = true;

        if !builder.provisioned_nodes.is_empty() && self.cluster.serves("storage.k8s.io", "storageclasses") {
            volumes::create_class(&self.cluster.admin()).await?;
            let nodes = take(&mut builder.provisioned_nodes);
            builder.manager.push(Box::new(|manager| {
                manager.with_account(IN_MEMORY_PROVISIONER_ACCOUNT, |informers| {
                    volumes::in_memory_provisioner(informers, nodes)
                })
            }));
        }

        let config = take(&mut builder.controllers);
        let customizers = take(&mut builder.manager);
        self.cluster
            .start_controllers(config, |manager| {
                let mut manager = change(manager);
                for customize in customizers {
                    manager = customize(manager);
                }
                manager
            })
            .await
    }

    /// Starts the scheduler and returns its readiness receiver, or `None` if the scheduler is disabled or
    /// already started.
    ///
    /// # Errors
    /// Returns an error if the scheduler's configuration is invalid.
    pub async fn start_scheduler(&mut self) -> Result<Option<watch::Receiver<bool>>> {
        self.spawn_scheduler()?;
        let Some(ready) = self.spawned_scheduler.take() else { return Ok(None) };
        self.cluster.wait_until_ready("kube-scheduler", ready.clone()).await?;
        Ok(Some(ready))
    }

    /// Starts the scheduler without waiting, so that it lists while other components start.
    /// [`StartingCluster::start_scheduler`] then only waits for it.
    ///
    /// # Errors
    /// Returns an error if the scheduler's configuration is invalid.
    pub fn spawn_scheduler(&mut self) -> Result<()> {
        if self.remaining.no_scheduler {
            return Ok(());
        }
        self.remaining.no_scheduler = true;

        let config = take(&mut self.remaining.scheduler);
        self.spawned_scheduler = Some(self.cluster.spawn_scheduler(config)?);
        Ok(())
    }

    /// Hands the controller manager and the scheduler over to leader election, if the builder asks for it.
    fn start_elections(&mut self) {
        let Some(candidate) = self.remaining.candidate.take() else { return };

        if !self.remaining.no_controllers {
            candidate.spawn(ElectedComponent::Controllers, &self.cluster);
        }
        if !self.remaining.no_scheduler {
            candidate.spawn(ElectedComponent::Scheduler, &self.cluster);
        }
        self.remaining.no_controllers = true;
        self.remaining.no_scheduler = true;
    }

    /// Starts all remaining components.
    ///
    /// # Errors
    /// Returns [`Error::Component`] for a component that failed to start.
    pub async fn finish(mut self) -> Result<Cluster> {
        self.start_elections();
        self.start_controllers(|manager| manager).await?;
        self.start_scheduler().await?;
        let Self { cluster, remaining: mut builder, .. } = self;

        let mut nodes = take(&mut builder.nodes);
        for number in 1..=builder.simulated_node_count {
            let runtime = Arc::new(node::fake_runtime(cluster.clock()));
            nodes.push(Node::numbered(number, node::numbered_name(number), runtime));
        }

        // DNS and the ingress controller run as a part of the first node.
        let first = match nodes.first() {
            Some(node) => node.config.clone(),
            None => kube_node::Config { node_name: "control-plane".into(), ..Default::default() },
        };
        if let Some(dns) = builder.dns {
            start_dns(&cluster, dns, &first.node_name).await?;
        }
        try_join_all(nodes.into_iter().map(|node| cluster.add_node(node))).await?;
        if builder.metrics_api {
            cluster.start_metrics_api().await;
        }

        #[cfg(feature = "ingress")]
        if let Some(mut ingress) = builder.ingress {
            cluster.defaults.configure_ingress(&mut ingress.config);
            cluster.grant_addon_roles().await;
            if let Some(ready) =
                cluster.assembly.start_ingress(ingress, &first.node_name, first.node_ips).await?
            {
                cluster.wait_until_ready("ingress", ready).await?;
            }
        }
        Ok(cluster)
    }
}

/// Adds a signing key and a root CA if the cluster has real containers, which cannot mount their token without them.
fn with_default_credentials(mut builder: Builder) -> Builder {
    let has_real_node = builder.nodes.iter().any(|node| !node.is_simulated);
    if builder.api.service_account_key.is_some() || !has_real_node {
        return builder;
    }

    // Only a fallback, since the program may write `kube-root-ca.crt` itself.
    if builder.controllers.fallback_root_ca.is_empty() {
        builder.controllers.fallback_root_ca = PLACEHOLDER_ROOT_CA.to_owned();
    }
    with_default_key(builder, random_key)
}

/// Stops the cluster if its API server fails, and closes the server's kubelet connections when the cluster stops.
fn supervise_api_server(cluster: &Cluster) {
    let supervisor = &cluster.assembly.supervisor;
    let failure = supervisor.shutdown().run_until_cancelled_owned(cluster.api.failure());
    supervisor.spawn("kube-apiserver", async {
        match failure.await {
            Some(error) => Err(error),
            None => Ok(()),
        }
    });

    let shutdown = supervisor.shutdown();
    let kubelets = cluster.kubelets.clone();
    supervisor.spawn_infallible("kubelet connections", async move {
        shutdown.cancelled().await;
        kubelets.clear().await;
    });
}

async fn api_builder(builder: &mut Builder, store: Arc<dyn Store>) -> Result<kube_api::Builder> {
    let mut api = ApiServer::builder(store).config(builder.api.clone());
    if !builder.kinds.is_empty() {
        let custom_kinds: Vec<_> = builder.kinds.drain(..).map(Arc::new).collect();
        api = api.kinds_at(move |level| {
            Ok(Arc::new(Kinds::new(Kinds::at(level).iter().chain(&custom_kinds).cloned())))
        });
    }
    api = api.rbac_if_served();
    for change in take(&mut builder.api_server) {
        api = change(api).await.map_err(Error::for_component("kube-apiserver"))?;
    }

    // A customizer may have replaced the whole configuration.
    let config = api.config_mut();
    config.clock = builder.clock.unwrap_or(config.clock);
    config.seed = config.seed.or(builder.seed);
    config.compaction_interval = builder.compaction_interval.unwrap_or(config.compaction_interval);
    for (host, webhook) in take(&mut builder.webhooks) {
        config.webhooks.insert(host, webhook);
    }
    builder.api = config.clone();
    Ok(api)
}

fn cluster_defaults(builder: &mut Builder) -> ClusterDefaults {
    // The controller manager reports a CIDR that is invalid.
    let pod_cidrs = builder.controllers.cluster_cidr.split(',').filter_map(|cidr| cidr.trim().parse().ok());
    let mut service_cidrs = vec![builder.api.service_cidr];
    if let Some(secondary) = builder.api.secondary_service_cidr {
        service_cidrs.push(secondary);
    }

    let mut defaults = ClusterDefaults {
        pod_cidrs: pod_cidrs.collect(),
        service_cidrs,
        has_simulated_policies: builder.network_policies,
        ..ClusterDefaults::default()
    };

    if let Some(dns) = &mut builder.dns {
        dns.service_ip =
            dns.service_ip.or(crate::nth_address(builder.api.service_cidr, crate::DNS_ADDRESS_INDEX));
        defaults.dns_ip = dns.service_ip;
        defaults.domain = Some(dns.config.cluster_domain.clone());
    }
    defaults
}

async fn start_dns(cluster: &Cluster, mut dns: ClusterDnsServer, node: &str) -> Result<()> {
    cluster.defaults.configure_dns(&mut dns);
    cluster.grant_addon_roles().await;
    let supervisor = cluster.assembly.supervisor();
    let dns = dns.component(&cluster.assembly, node, supervisor.shutdown())?;
    supervisor.spawn(dns.name, dns.run);
    cluster.wait_until_ready(dns.name, dns.ready).await
}

fn default_store() -> Result<Arc<dyn Store>> {
    let store = MemoryStore::with_config(crate::store::config(None));
    Ok(Arc::new(store.map_err(Error::for_component("store"))?))
}
