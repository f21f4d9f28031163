//! What all workers of a node share.

use std::{collections::BTreeMap, net::IpAddr, path::Path, sync::Arc};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, Client};
use kube_node_host::kernel::Version;
use kube_node_host::{kernel, resolv};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Clock;
use crate::claims::Claims;
use crate::config::{Capacity, Config, Files};
use crate::devices::Devices;
use crate::events::Recorder;
use crate::image::Pulls;
use crate::ledger::Ledger;
use crate::objects::Objects;
use crate::packed::Model;
use crate::pod::fields::FieldContext;
use crate::pod::kept::{Kept, Outline};
use crate::pod::observed::{EVICTED, Ending};
use crate::pod::place::{asks_for_labels, is_wanted};
use crate::pod::resize::Refusal;
use crate::pod::security::has_strict_groups;
use crate::pod::status::NodeFacts;
use crate::pod::{apparmor, isolation, ports, pressure, sysctl};
use crate::seam::{DnsConfig, Runtime};
use crate::volumes::VolumeManager;
use crate::worker::Stages;

/// What the API server last said about a pod.
#[derive(Debug, Clone)]
pub(crate) enum Latest {
    /// The pod as it is.
    Pod(Kept),
    /// It was removed, seen at this time.
    Gone(Timestamp),
}

/// What the kubelet tells a pod's worker.
#[derive(Debug, Clone)]
pub(crate) struct News {
    /// The pod, with the resources that it may use.
    pub(crate) latest: Latest,
    /// Why it may not use what it wants.
    pub(crate) refusal: Option<Refusal>,
    /// Why the node ends it, if it does.
    pub(crate) ending: Option<Ending>,
}

impl From<Latest> for News {
    fn from(latest: Latest) -> Self {
        Self { latest, refusal: None, ending: None }
    }
}

/// Reason, resource, how much a pod asks for, and how much there is.
type Check = (&'static str, &'static str, fn(&Outline) -> i64, i64);

/// Everything that workers need and do not own.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Arc<Config>,
    pub(crate) clock: Clock,
    pub(crate) events: Recorder,
    pub(crate) objects: Objects,
    pub(crate) volumes: VolumeManager,
    pub(crate) facts: NodeFacts,
    /// What the machine has.
    pub(crate) capacity: Capacity,
    pub(crate) random: Mutex<fastrand::Rng>,
    /// Whether the node is short of memory, disk or processes.
    pub(crate) pressures: watch::Receiver<[bool; 3]>,
    pub(crate) devices: Arc<Devices>,
    /// Whether the node is shutting down.
    pub(crate) closing: watch::Receiver<bool>,
    pub(crate) stages: Stages,
    pub(crate) metrics: crate::metrics::Metrics,
    pub(crate) model: Model,
    pub(crate) claims: Arc<Claims>,
    pub(crate) ledger: Ledger,
    pub(crate) pulls: Pulls,
    /// Shared by workers that change the cgroup of their pod; who reconciles those needs it alone.
    pub(crate) resizing: tokio::sync::RwLock<()>,
}

impl Context {
    /// What downward API fields may ask for.
    pub(crate) fn fields(&self, pod_ips: Vec<IpAddr>) -> FieldContext {
        FieldContext {
            node_name: self.config.node_name.clone(),
            node_ips: self.facts.node_ips.clone(),
            pod_ips,
            allocatable: crate::node::allocatable(&self.config, self.capacity),
        }
    }

    /// The node's resolv.conf as it is now, as far as the pod can use it.
    pub(crate) fn host_dns(&self, pod: &Pod) -> DnsConfig {
        let Config { resolv_conf, cluster_dns, files, .. } = &*self.config;
        match files {
            Files::Skip => DnsConfig::default(),
            Files::Write if crate::pod::spec::host_network(pod) => resolv::read(resolv_conf),
            Files::Write => resolv::for_pods(resolv_conf, cluster_dns),
        }
    }

    /// A number in 0..1.
    pub(crate) fn spread(&self) -> f64 {
        self.random.lock().f64()
    }

    pub(crate) fn log_dir(&self) -> &Path {
        &self.config.log_dir
    }

    /// Why the node is not one that a pod asks for, if so: upstream's reason and message. Labels count as the API server has them now:
    /// they may be younger than what this node was told last.
    pub(crate) async fn misplaced(&self, pod: &Pod) -> Option<(&'static str, String)> {
        // A runtime that does not answer now is asked again before each container.
        if has_strict_groups(pod)
            && let Ok(given) = self.runtime.isolation("").await
            && let Some(refusal) = isolation::groups_refusal(pod, given)
        {
            return Some(refusal);
        }
        let (name, spec) = (&self.config.node_name, pod.spec.as_ref()?);
        let labels = if asks_for_labels(spec) { self.labels().await } else { BTreeMap::new() };
        let message = "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
        (!is_wanted(spec, name, &labels)).then(|| ("NodeAffinity", message.to_owned()))
    }

    /// The labels of the node; if the API server does not say, those that it was registered with.
    async fn labels(&self) -> BTreeMap<String, String> {
        match Api::<Node>::all(self.client.clone()).get_metadata(&self.config.node_name).await {
            Ok(node) => node.metadata.labels.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(%error, "failed to get the node's labels");
                crate::node::labels(&self.config)
            }
        }
    }

    /// Why a pod asks for something that no pod of this node gets, if so: upstream's reason and message.
    pub(crate) fn forbidden(&self, pod: &Pod) -> Option<(&'static str, String)> {
        if let Some(refusal) = isolation::os_refusal(pod) {
            return Some(refusal);
        }
        let text = sysctl::refusal(pod, &self.config.allowed_unsafe_sysctls, Version::running());
        let sysctl = text.map(|text| (sysctl::FORBIDDEN, text));
        // The machine does not matter to pods of which nothing runs on it.
        let is_real = self.config.files == Files::Write;
        let unconfined = || apparmor::refusal(pod, !is_real || kernel::has_apparmor());
        sysctl.or_else(|| Some((apparmor::REASON, unconfined()?)))
    }

    /// Why a running pod cannot have what it wants beside the others, if so: now, or ever.
    pub(crate) fn resize_refusal(&self, pod: &Pod, others: &[Kept]) -> Option<Refusal> {
        let room = crate::node::allocatable_amounts(&self.config, self.capacity);
        let Outline { memory_bytes, cpu_millis, .. } = Outline::of(pod);
        let checks = [("memory", memory_bytes, room.memory_bytes), ("cpu", cpu_millis, room.cpu_millis)];
        if let Some((name, wanted, all)) = checks.into_iter().find(|(_, wanted, all)| wanted > all) {
            let message =
                format!("Node didn't have enough capacity: {name}, requested: {wanted}, capacity: {all}");
            return Some(Refusal { reason: "Infeasible", message });
        }
        self.refusal(pod, others).map(|(_, message)| Refusal { reason: "Deferred", message })
    }

    /// Why the node cannot take a pod beside those it has, if so: upstream's reason and message.
    pub(crate) fn refusal(&self, pod: &Pod, others: &[Kept]) -> Option<(&'static str, String)> {
        if let Some(text) = pressure::refusal(pod, *self.pressures.borrow()) {
            return Some((EVICTED, text));
        }
        let pod = Outline::of(pod);
        if others.iter().any(|other| ports::clash(&pod.ports, &other.outline().ports)) {
            let text =
                "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
            return Some(("NodePorts", text.to_owned()));
        }
        let room = crate::node::allocatable_amounts(&self.config, self.capacity);
        let checks: [Check; 2] = [
            ("OutOfcpu", "cpu", |pod| pod.cpu_millis, room.cpu_millis),
            ("OutOfmemory", "memory", |pod| pod.memory_bytes, room.memory_bytes),
        ];
        for (reason, name, asked, capacity) in checks {
            let wanted = asked(&pod);
            let used = others.iter().map(|other| asked(other.outline())).fold(0, i64::saturating_add);
            if wanted > 0 && used.saturating_add(wanted) > capacity {
                let text = format!(
                    "Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}"
                );
                return Some((reason, text));
            }
        }
        let limit = self.config.max_pods as usize;
        (others.len() >= limit).then(|| {
            let text = format!(
                "Node didn't have enough resource: pods, requested: 1, used: {}, capacity: {limit}",
                others.len()
            );
            ("OutOfpods", text)
        })
    }
}
