//! The HTTP client for scheduler extenders.

use std::collections::BTreeMap;
use std::fmt::Display;

use kube::Client;
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::ExtenderConfig;
use super::wire::{
    ExtenderArgs, ExtenderBindingArgs, ExtenderBindingResult, ExtenderFilterResult, ExtenderNode,
    ExtenderPreemptionArgs, ExtenderPreemptionResult, FilteredNodes, HostPriority, NodePreemptionVictims,
    lowercase_keys,
};
use crate::Error;
use crate::framework::Binding;

/// The maximum score of an extender, which differs from the maximum score of a plugin.
const MAX_EXTENDER_PRIORITY: i64 = 10;

/// An HTTP client for a scheduler extender.
#[doc(alias = "HTTPExtender")]
#[derive(Clone)]
pub struct Extender {
    config: ExtenderConfig,
    client: Client,
}

impl std::fmt::Debug for Extender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Extender").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Extender {
    /// Creates an extender from a client whose requests go to its URL.
    #[must_use]
    pub fn new(config: ExtenderConfig, client: Client) -> Self {
        Self { config, client }
    }

    /// Builds a client for the extender's URL, which need not be reachable yet. HTTPS requires a TLS feature of `kube`.
    ///
    /// # Errors
    /// [`Error::Config`] when the URL or a certificate is invalid.
    pub async fn connect(config: ExtenderConfig) -> Result<Self, Error> {
        // Going through a kubeconfig leaves the TLS setup to `kube`.
        let text = config.kubeconfig().map_err(|error| config_error(&config, error))?.to_string();
        let kubeconfig = Kubeconfig::from_yaml(&text).map_err(|error| config_error(&config, error))?;
        let mut client_config =
            kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
                .await
                .map_err(|error| config_error(&config, error))?;

        // Clear the proxy URL: `kube` reads it from `HTTPS_PROXY` and would then fail to build a client.
        // Extenders run inside the cluster and need no proxy.
        client_config.proxy_url = None;

        let client = Client::try_from(client_config).map_err(|error| config_error(&config, error))?;
        Ok(Self { config, client })
    }

    /// The extender's configuration.
    #[must_use]
    pub fn config(&self) -> &ExtenderConfig {
        &self.config
    }

    /// The multiplier for this extender's scores: its weight, scaled up to the plugins' score range.
    pub(crate) fn score_multiplier(&self) -> i64 {
        self.config.weight * (crate::framework::MAX_NODE_SCORE / MAX_EXTENDER_PRIORITY)
    }

    /// Calls the filter verb, and returns the nodes that pass and the reasons for the others.
    pub(crate) async fn filter(
        &self,
        pod: &RawValue,
        nodes: &[ExtenderNode<'_>],
    ) -> Result<FilteredNodes, Error> {
        let node_cache_capable = self.config.node_cache_capable;
        let args = ExtenderArgs::new(pod, nodes, node_cache_capable);
        let response: ExtenderFilterResult = self.send(&self.config.filter_verb, &args).await?;
        self.check_reported_error(response.error.as_deref())?;

        // An extender may only narrow the nodes down; it cannot bring back one that a plugin has rejected.
        let filtered = response.into_nodes(node_cache_capable);
        for name in &filtered.feasible {
            if !nodes.iter().any(|node| node.name == name.as_str()) {
                let reason =
                    format!("claims a filtered node {name:?} which is not found in the input node list");
                return Err(self.error(reason));
            }
        }
        Ok(filtered)
    }

    /// Calls the prioritize verb, and returns scores from 0 to 10 by node name. Omitted nodes score 0.
    pub(crate) async fn prioritize(
        &self,
        pod: &RawValue,
        nodes: &[ExtenderNode<'_>],
    ) -> Result<BTreeMap<String, i64>, Error> {
        let args = ExtenderArgs::new(pod, nodes, self.config.node_cache_capable);
        let response: Vec<HostPriority> = self.send(&self.config.prioritize_verb, &args).await?;
        Ok(response.into_iter().map(|priority| (priority.host, priority.score)).collect())
    }

    /// Calls the preempt verb, and returns the remaining candidate nodes with their victims' UIDs.
    pub(crate) async fn preempt(
        &self,
        pod: &RawValue,
        candidates: &[NodePreemptionVictims<'_>],
    ) -> Result<BTreeMap<String, Vec<String>>, Error> {
        let args = ExtenderPreemptionArgs::new(pod, candidates, self.config.node_cache_capable);
        let response: ExtenderPreemptionResult = self.send(&self.config.preempt_verb, &args).await?;

        // A node without victims is an error. From an ignorable extender, it only drops that node.
        let mut accepted = BTreeMap::new();
        for (node, victims) in response.node_name_to_meta_victims.unwrap_or_default() {
            let uids = victims.unwrap_or_default().into_uids();
            if !uids.is_empty() {
                accepted.insert(node, uids);
            } else if !self.config.ignorable {
                return Err(self.error(format!("expected at least one victim pod on node {node:?}")));
            }
        }
        Ok(accepted)
    }

    /// Calls the bind verb to bind the pod.
    pub(crate) async fn bind(&self, binding: &Binding<'_>) -> Result<(), Error> {
        let args = ExtenderBindingArgs {
            pod_name: binding.pod.name(),
            pod_namespace: binding.pod.namespace(),
            pod_uid: &binding.pod.uid,
            node: binding.node,
        };
        let response: ExtenderBindingResult = self.send(&self.config.bind_verb, &args).await?;
        self.check_reported_error(response.error.as_deref())
    }

    /// Posts `args` to a verb as JSON, and decodes the response.
    async fn send<T: DeserializeOwned>(&self, verb: &str, args: &impl Serialize) -> Result<T, Error> {
        let body = serde_json::to_vec(args).map_err(|error| self.error(error))?;
        let text = self.post(verb, body).await?;

        let response = serde_json::from_str(&text).map_err(|error| self.error(error))?;
        serde_json::from_value(lowercase_keys(response)).map_err(|error| self.error(error))
    }

    async fn post(&self, verb: &str, body: Vec<u8>) -> Result<String, Error> {
        let request = http::Request::post(format!("/{verb}"))
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(body)
            .map_err(|error| self.error(error))?;

        match timeout(self.config.http_timeout, self.client.request_text(request)).await {
            Ok(response) => response.map_err(|error| self.error(error)),
            Err(_) => Err(self.error("request timed out")),
        }
    }

    /// Fails if the `Error` field of a response has a message.
    fn check_reported_error(&self, message: Option<&str>) -> Result<(), Error> {
        match message {
            None | Some("") => Ok(()),
            Some(message) => Err(self.error(message)),
        }
    }

    fn error(&self, reason: impl Display) -> Error {
        Error::Extender { url: self.config.url_prefix.clone(), reason: reason.to_string() }
    }
}

fn config_error(config: &ExtenderConfig, error: impl Display) -> Error {
    Error::Config(format!("extender {}: {error}", config.url_prefix))
}
