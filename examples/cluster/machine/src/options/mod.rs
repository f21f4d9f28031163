//! What one machine tells its node and its roles. A role's arguments are the flags of its own program, and mean the same in this
//! process and in a static pod.

mod manifest_patch;
mod node;
mod role;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use clap::{Args, Parser};
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::{kube_apiserver, kube_controller_manager, kubelet};
use kube_cluster_programs::scheduler;
use serde::{Deserialize, Serialize};

use super::maintenance::quota;
use super::{Flags, Part, encryption};
use role::{API_SERVER, CONTROLLER_MANAGER, KUBELET, PROXY, SCHEDULER};

pub(super) use manifest_patch::{ManifestPatch, manifest_patches, patch_manifest};

/// Labels, taints and the arguments of roles. They are this machine's alone.
#[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct RoleOptions {
    /// The Kubernetes version to serve: 1.35, 1.36 or 1.37. It raises that of an existing cluster, for good [default: the
    /// cluster's, or 1.37 for a new one].
    #[arg(long, value_parser = |text: &str| kube_apiserver::emulated_version(text).map(|level| level.to_string()), value_name = "VERSION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    emulated_version: Option<String>,
    /// The most that this machine's store holds, history included, such as 16Gi. Give all control plane nodes the same [default: 8Gi].
    #[arg(long, alias = "quota-backend-bytes", value_parser = quota::parse, value_name = "SIZE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) store_quota: Option<u64>,
    /// Labels of this node, set at every start.
    #[arg(long, value_delimiter = ',', value_parser = node::label, value_name = "KEY=VALUE")]
    node_label: Vec<String>,
    /// Taints that this node is registered with.
    #[arg(long, value_delimiter = ',', value_parser = node::taint, value_name = "KEY[=VALUE]:EFFECT")]
    node_taint: Vec<String>,
    /// A flag of kube-apiserver, such as oidc-issuer-url, audit-policy-file, feature-gates or enable-admission-plugins. Repeatable.
    #[arg(long, value_parser = |text: &str| API_SERVER.argument(text), value_name = "NAME=VALUE")]
    kube_apiserver_arg: Vec<String>,
    /// A flag of kube-controller-manager, such as controllers or node-monitor-grace-period. Repeatable.
    #[arg(long, value_parser = |text: &str| CONTROLLER_MANAGER.argument(text), value_name = "NAME=VALUE")]
    kube_controller_manager_arg: Vec<String>,
    /// A flag of kube-scheduler, such as config or feature-gates. Repeatable.
    #[arg(long, value_parser = |text: &str| SCHEDULER.argument(text), value_name = "NAME=VALUE")]
    kube_scheduler_arg: Vec<String>,
    /// A flag of the kubelet, such as max-pods, or config for a KubeletConfiguration. Repeatable.
    #[arg(long, value_parser = |text: &str| KUBELET.argument(text), value_name = "NAME=VALUE")]
    kubelet_arg: Vec<String>,
    /// A flag of kube-proxy, such as nodeport-addresses or metrics-bind-address. Repeatable.
    #[arg(long, value_parser = |text: &str| PROXY.argument(text), value_name = "NAME=VALUE")]
    kube_proxy_arg: Vec<String>,
}

/// What kube-proxy can be told.
#[derive(Parser)]
struct ProxyOptions {
    #[arg(long, value_delimiter = ',')]
    nodeport_addresses: Vec<IpNet>,
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    masquerade_all: Option<bool>,
    #[arg(long, value_parser = clap::value_parser!(u8).range(..32))]
    iptables_masquerade_bit: Option<u8>,
    #[arg(long, default_value = "127.0.0.1:10256")]
    healthz_bind_address: SocketAddr,
    #[arg(long, default_value = "127.0.0.1:10249")]
    metrics_bind_address: SocketAddr,
}

impl RoleOptions {
    /// Each list that was given, and otherwise that of `earlier`; an empty value empties a list.
    pub(super) fn or(&self, earlier: Self) -> Self {
        let or = |given: &Vec<String>, earlier| if given.is_empty() { earlier } else { given.clone() };
        Self {
            emulated_version: self.emulated_version.clone().or(earlier.emulated_version),
            store_quota: self.store_quota.or(earlier.store_quota),
            node_label: or(&self.node_label, earlier.node_label),
            node_taint: or(&self.node_taint, earlier.node_taint),
            kube_apiserver_arg: or(&self.kube_apiserver_arg, earlier.kube_apiserver_arg),
            kube_controller_manager_arg: or(
                &self.kube_controller_manager_arg,
                earlier.kube_controller_manager_arg,
            ),
            kube_scheduler_arg: or(&self.kube_scheduler_arg, earlier.kube_scheduler_arg),
            kubelet_arg: or(&self.kubelet_arg, earlier.kubelet_arg),
            kube_proxy_arg: or(&self.kube_proxy_arg, earlier.kube_proxy_arg),
        }
    }

    /// Refuses the arguments of roles that a worker does not run.
    pub(super) fn check_worker(&self) -> Result<(), Failure> {
        let lists = [&self.kube_apiserver_arg, &self.kube_controller_manager_arg, &self.kube_scheduler_arg];
        let version =
            self.version_argument().or(self.store_quota.map(|bytes| format!("--store-quota={bytes}")));
        let first = lists.into_iter().flatten().chain(&version).find(|argument| !argument.is_empty());
        first.map_or(Ok(()), |argument| {
            Err(format!("{argument} is for the control plane, and this machine is a worker").into())
        })
    }

    fn version_argument(&self) -> Option<String> {
        self.emulated_version.as_ref().map(|version| format!("--emulated-version={version}"))
    }

    pub(super) fn quota_bytes(&self) -> u64 {
        self.store_quota.unwrap_or(quota::DEFAULT_BYTES)
    }

    pub(super) fn has_taints(&self) -> bool {
        self.node_taint.iter().any(|taint| !taint.is_empty())
    }

    /// Whether the operator has an EncryptionConfiguration of their own.
    pub(super) fn has_encryption(&self) -> bool {
        self.kube_apiserver_arg.iter().any(|argument| role::name(argument) == "encryption-provider-config")
    }

    pub(super) fn scheduler(&self) -> Result<scheduler::Flags, Failure> {
        SCHEDULER.read(&self.kube_scheduler_arg)
    }

    pub(super) fn kubelet(&self) -> Result<kubelet::Options, Failure> {
        KUBELET.read(&self.kubelet_arg)
    }

    /// Where kube-proxy serves its health, and its metrics.
    pub(super) fn proxy_addresses(&self) -> Result<(SocketAddr, SocketAddr), Failure> {
        let options: ProxyOptions = PROXY.read(&self.kube_proxy_arg)?;
        Ok((options.healthz_bind_address, options.metrics_bind_address))
    }

    pub(super) fn proxy(&self) -> Result<kube_netproxy::Config, Failure> {
        let (options, usual): (ProxyOptions, _) =
            (PROXY.read(&self.kube_proxy_arg)?, kube_netproxy::Config::default());
        Ok(kube_netproxy::Config {
            node_port_addresses: options.nodeport_addresses,
            masquerade_all: options.masquerade_all.unwrap_or(usual.masquerade_all),
            masquerade_bit: options.iptables_masquerade_bit.unwrap_or(usual.masquerade_bit),
            ..usual
        })
    }
}

impl Flags {
    /// Moves the flags about encryption to the API server's arguments, where they work for static pods too.
    pub(super) fn with_encryption_as_arguments(mut self) -> Result<Self, Failure> {
        for text in std::mem::take(&mut self.encryption).arguments() {
            self.options.kube_apiserver_arg.push(API_SERVER.argument(&text)?);
        }
        Ok(self)
    }

    /// The operator's arguments, and those that follow from this program's. `pki` is where the server finds that directory.
    fn api_server_arguments(&self, pki: &std::path::Path) -> Vec<String> {
        let metrics = self.features.has(Part::MetricsServer).then(|| "--builtin-metrics".to_owned());
        let own = encryption::arguments(self, pki)
            .into_iter()
            .chain(metrics)
            .chain(self.options.version_argument());
        own.chain(self.options.kube_apiserver_arg.iter().filter(|argument| !argument.is_empty()).cloned())
            .collect()
    }

    pub(super) fn api_server_options(&self) -> Result<kube_apiserver::Options, Failure> {
        let mut arguments = self.api_server_arguments(&self.data_dir.join("pki"));
        let modes: Vec<_> = self.authorization_mode.iter().map(ToString::to_string).collect();
        for usual in [
            format!("--authorization-mode={}", modes.join(",")),
            "--enable-bootstrap-token-auth=true".to_owned(),
        ] {
            if !role::displaces(&arguments, &usual) {
                arguments.push(usual);
            }
        }
        API_SERVER.read(&arguments)
    }

    pub(super) fn controller_options(&self) -> Result<kube_controller_manager::Options, Failure> {
        let range = format!("--cluster-cidr={}", super::families::joined(&self.cluster_cidrs()));
        CONTROLLER_MANAGER.read(&[&[range], &self.options.kube_controller_manager_arg[..]].concat())
    }

    /// Tries the options of the control plane, so that a mistake is told here instead of crashing a static pod.
    pub(super) async fn check_options(&self) -> Result<(), Failure> {
        let options = self.api_server_options()?;
        let builder = async || {
            let builder = kube_api::ApiServer::builder(std::sync::Arc::new(kube_store::MemoryStore::new()));
            options.apply(builder.config(options.config()?)).await.map(|(builder, ..)| builder)
        };
        let latest = builder().await?;
        if !self.options.kube_apiserver_arg.is_empty() && latest.build().await.is_err() {
            // The cluster's level is in a store that does not run yet, and may be the one that the options are for.
            builder().await?.initial_level(kube_api::Level::default()).build().await?;
        }
        self.controller_options()?.settings.config()?.validate()?;
        self.options.scheduler()?.settings(Default::default()).map(drop)
    }
}
