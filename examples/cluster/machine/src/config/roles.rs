//! A machine's node labels, taints and per-component arguments. A component's arguments are the flags of its
//! standalone binary, and mean the same in-process and in a static pod.

use std::path::PathBuf;

use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::{kube_apiserver, kubelet};
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::role_arguments::{API_SERVER, CONTROLLER_MANAGER, KUBELET, PROXY, SCHEDULER};
use kube_cluster_programs::{role_arguments as role, scheduler};
use serde::{Deserialize, Serialize};

use super::labels;

/// A machine's node labels and taints, and the extra arguments of its components as `--NAME=VALUE`.
///
/// A joined machine persists these lists: an empty list keeps the persisted list, and a list with one empty
/// string clears it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct ComponentOptions {
    /// The Kubernetes version to serve, such as `1.36`. A newer version upgrades an existing cluster.
    /// Default: the cluster's version, or the latest for a new cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emulated_version: Option<String>,
    /// The size limit of the objects in this machine's store, in bytes. Default: a tenth of the memory, at most 8 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_quota: Option<u64>,
    /// The directory for this node's new local volumes. Existing ones stay where they are, and keep working.
    /// Default: `volumes` in the data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_storage_path: Option<PathBuf>,
    /// The address of the metrics of the scheduler, the controller manager, etcd, kube-proxy and DNS. Default:
    /// loopback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_bind_address: Option<std::net::IpAddr>,
    /// The node's labels, as `KEY=VALUE`.
    pub node_label: Vec<String>,
    /// The taints that the node is registered with, as `KEY[=VALUE]:EFFECT`.
    pub node_taint: Vec<String>,
    /// The addresses at which other networks reach the node, at most one per IP family.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_external_ip: Vec<String>,
    /// Extra arguments for kube-apiserver.
    pub kube_apiserver_arg: Vec<String>,
    /// Extra arguments for kube-controller-manager.
    pub kube_controller_manager_arg: Vec<String>,
    /// Extra arguments for kube-scheduler.
    pub kube_scheduler_arg: Vec<String>,
    /// Extra arguments for the kubelet.
    pub kubelet_arg: Vec<String>,
    /// Extra arguments for kube-proxy.
    pub kube_proxy_arg: Vec<String>,
}

impl ComponentOptions {
    /// Returns this configuration with unset values and empty lists taken from `previous`. A list with one
    /// empty string clears the previous list.
    pub(crate) fn or(&self, previous: Self) -> Self {
        Self {
            emulated_version: self.emulated_version.clone().or(previous.emulated_version),
            store_quota: self.store_quota.or(previous.store_quota),
            local_storage_path: self.local_storage_path.clone().or(previous.local_storage_path),
            metrics_bind_address: self.metrics_bind_address.or(previous.metrics_bind_address),
            node_label: list_or(&self.node_label, previous.node_label),
            node_taint: list_or(&self.node_taint, previous.node_taint),
            node_external_ip: list_or(&self.node_external_ip, previous.node_external_ip),
            kube_apiserver_arg: list_or(&self.kube_apiserver_arg, previous.kube_apiserver_arg),
            kube_controller_manager_arg: list_or(
                &self.kube_controller_manager_arg,
                previous.kube_controller_manager_arg,
            ),
            kube_scheduler_arg: list_or(&self.kube_scheduler_arg, previous.kube_scheduler_arg),
            kubelet_arg: list_or(&self.kubelet_arg, previous.kubelet_arg),
            kube_proxy_arg: list_or(&self.kube_proxy_arg, previous.kube_proxy_arg),
        }
    }

    /// Validates the options, and returns them with each argument as `--NAME=VALUE`.
    pub(super) fn normalized(mut self) -> Result<Self, Failure> {
        if let Some(version) = &self.emulated_version {
            kube_apiserver::emulated_version(version)?;
        }
        for label in &self.node_label {
            labels::label(label)?;
        }
        for taint in &self.node_taint {
            labels::taint(taint)?;
        }
        super::nat::normalize_external_ips(&mut self.node_external_ip)?;

        if let Some(path) = &mut self.local_storage_path {
            *path = std::path::absolute(&*path).map_err(|error| format!("--local-storage-path: {error}"))?;
        }

        let roles = [
            (API_SERVER, &mut self.kube_apiserver_arg),
            (CONTROLLER_MANAGER, &mut self.kube_controller_manager_arg),
            (SCHEDULER, &mut self.kube_scheduler_arg),
            (KUBELET, &mut self.kubelet_arg),
            (PROXY, &mut self.kube_proxy_arg),
        ];

        for (role, arguments) in roles {
            for argument in arguments {
                *argument = role.argument(argument)?;
            }
        }
        Ok(self)
    }

    /// Removes what [`check_worker`](Self::check_worker) rejects.
    pub(crate) fn for_worker(self) -> Self {
        Self {
            emulated_version: None,
            store_quota: None,
            kube_apiserver_arg: Vec::new(),
            kube_controller_manager_arg: Vec::new(),
            kube_scheduler_arg: Vec::new(),
            ..self
        }
    }

    /// Rejects arguments for control plane components, which a worker node does not run.
    pub(crate) fn check_worker(&self) -> Result<(), Failure> {
        let lists = [&self.kube_apiserver_arg, &self.kube_controller_manager_arg, &self.kube_scheduler_arg];
        let listed = lists.into_iter().flatten().find(|argument| !argument.is_empty()).cloned();
        let quota = self.store_quota.map(|bytes| format!("--store-quota={bytes}"));

        if let Some(argument) = listed.or(self.version_argument()).or(quota) {
            let message = format!("{argument} is for the control plane, and this machine is a worker");
            return Err(ErrorKind::InvalidConfig.because(message));
        }
        Ok(())
    }

    pub(crate) fn version_argument(&self) -> Option<String> {
        self.emulated_version.as_ref().map(|version| format!("--emulated-version={version}"))
    }

    /// Returns the kube-apiserver arguments whose validity depends on the Kubernetes version.
    pub(crate) fn api_features(&self) -> Vec<String> {
        self.kube_apiserver_arg
            .iter()
            .filter(|argument| matches!(role::name(argument), "feature-gates" | "runtime-config"))
            .cloned()
            .collect()
    }

    pub(crate) fn has_taints(&self) -> bool {
        self.node_taint.iter().any(|taint| !taint.is_empty()) || self.cloud_provider_taint().is_some()
    }

    /// Returns whether the user supplied their own EncryptionConfiguration.
    pub(crate) fn has_encryption(&self) -> bool {
        self.kube_apiserver_arg.iter().any(|argument| role::name(argument) == "encryption-provider-config")
    }

    pub(crate) fn encryption_file(&self) -> Option<&std::path::Path> {
        self.api_server_file("encryption-provider-config")
    }

    pub(crate) fn egress_selector_file(&self) -> Option<&std::path::Path> {
        self.api_server_file("egress-selector-config-file")
    }

    pub(crate) fn scheduler(&self) -> Result<scheduler::SchedulerFlags, Failure> {
        SCHEDULER.read(&self.kube_scheduler_arg)
    }

    pub(crate) fn kubelet(&self) -> Result<kubelet::KubeletOptions, Failure> {
        KUBELET.read(&self.kubelet_arg)
    }

    /// Returns the file that the last kube-apiserver argument with this flag names.
    fn api_server_file(&self, flag: &str) -> Option<&std::path::Path> {
        let argument = self.kube_apiserver_arg.iter().rfind(|argument| role::name(argument) == flag)?;
        API_SERVER.file(argument)
    }
}

fn list_or(given: &[String], previous: Vec<String>) -> Vec<String> {
    if given.is_empty() { previous } else { given.to_vec() }
}
