//! Extender configuration: the URL, verbs and TLS settings.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::Container;
use serde_json::{Value, json};

use crate::PodInfo;

/// An extender, as `extenders[]` of a `KubeSchedulerConfiguration` describes one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtenderConfig {
    /// The base URL; verbs are appended after a slash.
    pub url_prefix: String,
    /// The verb for the filter call; empty if the extender does not filter.
    pub filter_verb: String,
    /// The verb for the prioritize call; empty if the extender does not score.
    pub prioritize_verb: String,
    /// The verb for the preempt call; empty if the extender accepts all preemptions.
    pub preempt_verb: String,
    /// The verb that binds pods; empty if the scheduler binds them.
    pub bind_verb: String,
    /// The multiplier for the extender's scores, which range from 0 to 10. Default 1.
    pub weight: i64,
    /// The timeout of each call. Default 5 s.
    pub http_timeout: Duration,
    /// Whether the extender caches nodes and needs only their names. Default false.
    pub node_cache_capable: bool,
    /// The extender is called only for pods that request one of these resources; for all pods if empty. Default: empty.
    pub managed_resources: BTreeSet<String>,
    /// Whether scheduling continues without the extender when a call fails. Default false.
    pub ignorable: bool,
    /// TLS settings; `None` skips verification of the server's certificate. Default: `None`.
    pub tls: Option<ExtenderTls>,
}

/// TLS settings for an extender; inline data takes precedence over files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExtenderTls {
    /// Whether to accept any certificate. Default false.
    pub insecure: bool,
    /// The server name to verify in the certificate, if it differs from the host in the URL.
    pub server_name: Option<String>,
    /// The client certificate file, PEM.
    pub cert_file: Option<PathBuf>,
    /// The client key file, PEM.
    pub key_file: Option<PathBuf>,
    /// The CA bundle file, PEM.
    pub ca_file: Option<PathBuf>,
    /// The client certificate, base64-encoded PEM.
    pub cert_data: Option<String>,
    /// The client key, base64-encoded PEM.
    pub key_data: Option<String>,
    /// The CA bundle, base64-encoded PEM.
    pub ca_data: Option<String>,
}

impl Default for ExtenderConfig {
    fn default() -> Self {
        Self {
            url_prefix: String::new(),
            filter_verb: String::new(),
            prioritize_verb: String::new(),
            preempt_verb: String::new(),
            bind_verb: String::new(),
            weight: 1,
            http_timeout: Duration::from_secs(5),
            node_cache_capable: false,
            managed_resources: BTreeSet::new(),
            ignorable: false,
            tls: None,
        }
    }
}

impl ExtenderConfig {
    /// Whether the extender is called for this pod.
    #[must_use]
    pub fn is_interested_in(&self, pod: &PodInfo) -> bool {
        if self.managed_resources.is_empty() {
            return true;
        }
        let Some(spec) = pod.spec() else { return false };

        let init_containers = spec.init_containers.as_deref().unwrap_or_default();
        spec.containers.iter().chain(init_containers).any(|container| self.manages_resource_of(container))
    }

    /// Whether the container has a request or a limit for one of the managed resources.
    fn manages_resource_of(&self, container: &Container) -> bool {
        let Some(resources) = &container.resources else { return false };

        let requests = resources.requests.iter().flatten();
        let limits = resources.limits.iter().flatten();
        requests.chain(limits).any(|(name, _)| self.managed_resources.contains(name))
    }

    /// Returns the connection settings as a kubeconfig for the client. As in upstream, certificate
    /// verification is skipped when no CA is configured.
    pub(super) fn kubeconfig(&self) -> std::io::Result<Value> {
        let mut tls = self.tls.clone().unwrap_or_default();
        kube_shared_base::text::decode_pem_setting(&mut tls.ca_data, tls.ca_file.as_deref())?;
        kube_shared_base::text::decode_pem_setting(&mut tls.cert_data, tls.cert_file.as_deref())?;

        let has_ca = tls.ca_file.is_some() || tls.ca_data.is_some();
        let cluster = json!({
            "server": self.url_prefix,
            "insecure-skip-tls-verify": tls.insecure || !has_ca,
            "tls-server-name": tls.server_name,
            "certificate-authority": tls.ca_file,
            "certificate-authority-data": tls.ca_data,
        });
        let user = json!({
            "client-certificate": tls.cert_file,
            "client-certificate-data": tls.cert_data,
            "client-key": tls.key_file,
            "client-key-data": tls.key_data,
        });

        Ok(json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "extender",
            "contexts": [{"name": "extender", "context": {"cluster": "extender", "user": "scheduler"}}],
            "clusters": [{"name": "extender", "cluster": cluster}],
            "users": [{"name": "scheduler", "user": user}],
        }))
    }
}
