//! The API server builder.

mod ext;
mod start;

use std::convert::Infallible;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::{Request, Response};
use kube_api_http::BuildError;
use kube_api_http::body::Body;
use kube_api_http::config::Config;
use kube_api_kinds::kinds::Kinds;
use kube_api_pki::pki::Identity;
use kube_api_schema::Level;
use kube_api_storage::encrypt::Encryption;
use kube_api_storage::reload::WatchedConfigFile;
use kube_shared_telemetry::trace::TracingConfig;
use kube_shared_telemetry::zpages::Flags;
use kube_store::Store;
use tower::Service;
use tower::util::BoxCloneSyncService;

pub use ext::BuilderExt;

use super::ApiServer;
use super::components::InProcessComponentChecks;
use super::identity::IdentitySettings;
use super::level::EmulatedVersionSettings;
use crate::catalog::aggregated::{InProcessService, ProxyClientCertificate};
use crate::extension::aggregate::ClusterAuthenticationInfo;
use crate::extension::peer::PeerProxyConfig;
use crate::net::node::NodeConnector;
use crate::net::serve::FrontProxies;
use crate::policy::admission::{Admission, AdmissionChainBuilder, AdmissionConfig, PodSecurityConfig};
use crate::policy::audit::{AuditSink, Policy};
use crate::policy::auth::{
    Authentication, AuthorizationFile, AuthorizationMode, AuthorizationStep, Authorizer, RequestHeaders,
};

/// Builds an [`ApiServer`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use k8s_openapi::api::core::v1::Service;
/// use kube_api::auth::AuthorizationMode;
/// use kube_api::{ApiServer, Config, Level, User};
///
/// let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new()))
///     .config(Config { service_cidr: "10.43.0.0/16".parse()?, ..Config::default() })
///     .level(Level::V1_36)
///     .authorization([AuthorizationMode::Node, AuthorizationMode::Rbac])
///     .build()
///     .await?;
///
/// let admin = kube::Client::new(server.as_user(User::admin()), "default");
/// assert_eq!(admin.apiserver_version().await?.minor, "36");
///
/// let ann = kube::Client::new(server.as_user(User::new("ann", ["developers"])), "default");
/// let denied = kube::Api::<Service>::default_namespaced(ann).get("kubernetes").await;
/// assert!(matches!(denied, Err(kube::Error::Api(status)) if status.code == 403));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Builder {
    store: Arc<dyn Store>,
    config: Config,
    level_settings: EmulatedVersionSettings,
    authentication: Authentication,
    authorizer: Option<Arc<dyn Authorizer>>,
    authorization_steps: Vec<AuthorizationStep>,
    /// Whether the steps are a cluster's default, which a server without the RBAC kinds drops.
    is_rbac_optional: bool,
    authorization_config_file: Option<WatchedConfigFile>,
    admission: AdmissionChainBuilder,
    nodes: Option<Arc<dyn NodeConnector>>,
    apis: Vec<InProcessApi>,
    /// The client certificate for aggregated API servers and peers: a fixed one, or files that may be rotated.
    proxy_client: Option<ProxyClientCertificate>,
    /// The headers in which front proxies name the user.
    headers: RequestHeaders,
    /// The CAs and front proxies that aggregated API servers are told to trust.
    trust: ClusterAuthenticationInfo,
    audit: Option<(Policy, Arc<dyn AuditSink>)>,
    encryption: Option<Encryption>,
    local_components: InProcessComponentChecks,
    peer_proxy: Option<PeerProxyConfig>,
    /// The command line that `/flagz` shows.
    flags: Flags,
    identity: IdentitySettings,
}

/// An API group version that is delegated to a service in this process.
#[derive(Debug)]
struct InProcessApi {
    group: String,
    version: String,
    service: InProcessService,
}

impl Builder {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            store,
            config: Config::default(),
            level_settings: EmulatedVersionSettings::default(),
            authentication: Authentication::default(),
            authorizer: None,
            authorization_steps: Vec::new(),
            is_rbac_optional: false,
            authorization_config_file: None,
            admission: AdmissionChainBuilder::default(),
            nodes: None,
            apis: Vec::new(),
            proxy_client: None,
            headers: RequestHeaders::default(),
            trust: ClusterAuthenticationInfo::default(),
            audit: None,
            encryption: None,
            local_components: InProcessComponentChecks::default(),
            peer_proxy: None,
            flags: Flags::default(),
            identity: IdentitySettings::default(),
        }
    }

    /// Adds an in-process component to `kubectl get componentstatuses`. `check` runs on each request and
    /// returns `Ok` if the component is healthy, or else the message that its status shows. By default the
    /// list has the store, and the scheduler and controller manager if they use a leader election lease.
    #[must_use]
    pub fn component(
        mut self,
        name: impl Into<String>,
        check: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.local_components.add(name.into(), check);
        self
    }

    /// Sets the server configuration. Default: [`Config::default`].
    #[must_use]
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self
    }

    /// Sets the Kubernetes minor version to serve. It is recorded in the store and permanently upgrades an
    /// existing cluster to that version. A server configured below its cluster's version logs a warning and
    /// serves the cluster's version. Default: the cluster's version, or [`Config::initial_level`] for an
    /// empty store.
    #[doc(alias = "emulated_version")]
    #[must_use]
    pub fn level(mut self, level: Level) -> Self {
        self.level_settings.level = Some(level);
        self
    }

    /// Sets the kinds served at startup; [`ApiServer::add_kinds`] adds more later. Built-in kinds are served as
    /// the cluster's Kubernetes version has them. Default: all of that version. Behavior that depends on an
    /// omitted kind is disabled: without Namespaces, for example, objects can be created in any namespace.
    #[must_use]
    pub fn kinds(self, kinds: impl Into<Arc<Kinds>>) -> Self {
        let kinds = kinds.into();
        self.kinds_at(move |_| Ok(Arc::clone(&kinds)))
    }

    /// Configures authentication. Default: [`Authentication::default`].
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
    /// and bindings, so it must serve their kinds. Default: none.
    #[doc(alias = "authorization_mode")]
    #[must_use]
    pub fn authorization(self, modes: impl IntoIterator<Item = AuthorizationMode>) -> Self {
        self.authorizers(modes.into_iter().map(AuthorizationStep::from))
    }

    /// Sets the authorizer chain, in order: upstream's modes mixed with other authorizers.
    #[must_use]
    pub fn authorizers(mut self, steps: impl IntoIterator<Item = AuthorizationStep>) -> Self {
        self.authorization_steps = steps.into_iter().collect();
        self.is_rbac_optional = false;
        self
    }

    /// Takes the authorizer chain from a configuration file, which is reloaded when it changes.
    #[doc(alias = "authorization_config")]
    #[must_use]
    pub fn authorization_file(mut self, file: AuthorizationFile) -> Self {
        self = self.authorizers(file.authorizers.clone());
        self.authorization_config_file = Some(file.watched());
        self
    }

    /// Adds an admission plugin, after the built-in ones and before policies and webhooks.
    #[must_use]
    pub fn admission(mut self, step: Arc<dyn Admission>) -> Self {
        self.admission.appended_plugins.push(step);
        self
    }

    /// Adds an admission plugin before the one with this name: one of upstream's, such as `ServiceAccount` or
    /// `ValidatingAdmissionPolicy` (which runs after all mutating plugins), or a custom one. [`Builder::build`] lists
    /// the names if there is no such plugin.
    #[must_use]
    pub fn admission_before(mut self, name: impl Into<String>, step: Arc<dyn Admission>) -> Self {
        self.admission.inserted_plugins.push((name.into(), step));
        self
    }

    /// Selects which of upstream's admission plugins are enabled. Default: upstream's defaults.
    #[must_use]
    pub fn admission_config(mut self, config: AdmissionConfig) -> Self {
        self.admission.config = config;
        self
    }

    /// Configures Pod Security admission. Default: only each namespace's labels apply.
    #[must_use]
    pub fn pod_security(mut self, config: PodSecurityConfig) -> Self {
        self.admission.pod_security = config;
        self
    }

    /// Sets the connector to kubelets, used for logs, exec, attach and port-forward. Default: kubelets are
    /// unreachable.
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
        self.proxy_client = Some(ProxyClientCertificate::Fixed(identity));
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

    /// Configures request-header authentication: the trusted headers and the front proxies that may set them.
    /// The proxies connect through
    /// [`ServeConfig::front_proxies`](crate::net::serve::ServeConfig::front_proxies). Aggregated API servers
    /// are told to trust the same proxies, so [`Builder::proxy_client`] should be signed by that CA. Default:
    /// no front proxies.
    #[doc(alias = "requestheader")]
    #[must_use]
    pub fn front_proxies(mut self, proxies: &FrontProxies, headers: RequestHeaders) -> Self {
        self.trust.proxies = Some((proxies.clone(), headers.clone()));
        self.headers = headers;
        self
    }

    /// Delegates an API group version to an in-process service, as [`ApiServer::add_aggregated`] does on a
    /// running server.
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
        let service = BoxCloneSyncService::new(service);
        self.apis.push(InProcessApi { group: group.into(), version: version.into(), service });
        self
    }

    /// Sends the audit events that the policy selects to this sink. Default: no audit logging.
    #[must_use]
    pub fn audit(mut self, policy: Policy, sink: Arc<dyn AuditSink>) -> Self {
        self.audit = Some((policy, sink));
        self
    }

    /// Configures encryption at rest. Default: no encryption.
    #[must_use]
    pub fn encryption(mut self, encryption: Encryption) -> Self {
        self.encryption = Some(encryption);
        self
    }

    /// Sets [`Config::priority_and_fairness`], which is on by default.
    #[doc(alias = "APF")]
    #[must_use]
    pub fn priority_and_fairness(mut self) -> Self {
        self.config.priority_and_fairness = true;
        self
    }

    /// Forwards a request for a built-in resource that this server lacks to another API server on the same store that
    /// serves it, and lists such resources in aggregated discovery. Every server needs this setting,
    /// [`Builder::proxy_client`] and [`Builder::front_proxies`]. Needs Kubernetes 1.36, or the gate
    /// `UnknownVersionInteroperabilityProxy`. Default: such a request gets 404.
    #[doc(alias = "mixed_version_proxy")]
    #[must_use]
    pub fn peer_proxy(mut self, config: PeerProxyConfig) -> Self {
        self.identity.peer_address = config.advertise_address;
        self.peer_proxy = Some(config);
        self
    }

    /// Names the server's identity Lease in `kube-system` after `hostname`. The server renews it every 10 s, and deletes
    /// those of other API servers an hour or two after their last renewal. The feature gate `APIServerIdentity` turns
    /// the Lease off. Default: it is named after [`Config::advertise_address`].
    #[doc(alias = "APIServerIdentity")]
    #[must_use]
    pub fn identity_lease(mut self, hostname: impl Into<String>) -> Self {
        self.identity.hostname = Some(hostname.into());
        self
    }

    /// Exports traces of requests to an OpenTelemetry collector. Only members of `system:masters` and
    /// `system:monitoring` can continue a trace of their own. Default: no tracing.
    #[doc(alias = "APIServerTracing")]
    #[must_use]
    pub fn tracing(mut self, config: TracingConfig) -> Self {
        self.identity.tracing = Some(config);
        self
    }

    /// Starts the watch caches and creates the bootstrap objects: the system namespaces, the system
    /// PriorityClasses and the `kubernetes` Service. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the settings are invalid or the store is unreachable, and before any write if the store holds data that
    /// this server cannot serve.
    pub fn build(self) -> BoxFuture<'static, Result<ApiServer, BuildError>> {
        // An async function is compiled in the crate that polls it. Boxing the future here compiles it once,
        // in this crate.
        Box::pin(self.start())
    }
}
