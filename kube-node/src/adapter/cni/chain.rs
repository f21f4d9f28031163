//! A pod network behind its own CNI plugin.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use ipnet::IpNet;

use super::{CniNetwork, CniServer};
use crate::Result;
use crate::seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxConfig, SandboxId};

/// Attaches pods to a network by way of a CNI configuration, so that other plugins can chain to it or delegate to it.
///
/// The configuration has to name the network's [plugin](super::conflist). Pods that were attached to the network
/// directly keep running, and are removed from it.
#[derive(Debug)]
pub struct ChainedNetwork {
    plugins: CniNetwork,
    server: CniServer,
}

impl ChainedNetwork {
    /// Puts `network` behind `plugins`, which reach it once this [listens](Self::listen).
    pub fn new(plugins: CniNetwork, network: Arc<dyn NetworkPlugin>) -> Self {
        // The plugins' `GC` lists only the pods that went through them.
        Self { plugins, server: CniServer::new(network).ignoring_gc() }
    }

    /// Serves the network to its plugin; see [`CniServer::listen`].
    ///
    /// # Errors
    /// Fails if the socket cannot be bound.
    pub fn listen(&self, socket: &Path) -> Result<BoxFuture<'static, ()>> {
        self.server.listen(socket)
    }
}

#[async_trait]
impl NetworkPlugin for ChainedNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        self.server.network().configure(pod_cidrs).await?;
        self.plugins.configure(pod_cidrs).await
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let _pending = self.server.register_sandbox(&SandboxConfig {
            pod: pod.pod.clone(),
            labels: pod.labels.clone(),
            annotations: pod.annotations.clone(),
            ..SandboxConfig::default()
        });
        self.plugins.add(pod).await
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        self.plugins.remove(pod).await?;
        self.server.network().remove(pod).await
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        self.server.network().check(pod).await
    }

    async fn ready(&self) -> Result<NetworkReady> {
        let own = self.server.network().ready().await?;
        if !own.ready {
            return Ok(own);
        }
        self.plugins.ready().await
    }

    async fn gc(&self, valid: &[SandboxId]) -> Result<()> {
        // The network is collected even if the plugins fail, because it ignores their `GC`.
        let plugins_result = self.plugins.gc(valid).await;
        self.server.network().gc(valid).await?;
        plugins_result
    }
}
