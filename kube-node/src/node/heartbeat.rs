//! Registers the node and keeps its status and Lease fresh.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, NodeStatus};
use kube::{
    Api, Client,
    api::{Patch, PatchParams, PostParams},
};
use kube_ctrl_informer::{Event, Source, decode, seed_for};
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    addresses,
    lease::timed_out,
    machine::Machine,
    object::{self, Conditions, Measured},
    pod_cidrs,
};
use crate::{
    Clock, Result,
    config::{Config, Files},
    devices::Devices,
    events::{Level, Recorder},
    seam::{Runtime, RuntimeInfo},
    volumes::{Attached, blocking, in_use},
};

/// How long the watch may lag behind a report before the difference counts. It also paces a fight with another writer.
const ECHO: Duration = Duration::from_secs(1);

/// Speaks for the node as a whole.
pub(crate) struct Heartbeat {
    pub(crate) client: Client,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) config: Arc<Config>,
    pub(crate) machine: Machine,
    pub(crate) clock: Clock,
    pub(crate) events: Recorder,
    /// Whether the node is short of memory, disk or processes.
    pub(crate) pressures: watch::Receiver<[bool; 3]>,
    pub(crate) devices: Arc<Devices>,
    /// Whether the node is shutting down.
    pub(crate) closing: watch::Receiver<bool>,
    pub(crate) attached: Attached,
    /// Becomes true once the node is registered and Ready.
    pub(crate) ready: watch::Sender<bool>,
    /// Is told when the node is heard again after a gap, or the cluster has lost it.
    pub(crate) returned: watch::Sender<()>,
}

/// The Node, as its watch last showed it.
#[derive(Default)]
struct Watched {
    uid: watch::Sender<Option<String>>,
    conditions: watch::Sender<Conditions>,
    pod_cidrs: watch::Sender<Vec<IpNet>>,
}

fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    if *sender.borrow() != value {
        sender.send_replace(value);
    }
}

impl Heartbeat {
    pub(super) fn nodes(&self) -> Api<Node> {
        Api::all(self.client.clone())
    }

    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let watched = Watched::default();
        let status = self.keep_status(self.returned.subscribe(), watched.conditions.subscribe());
        let lease = self.keep_lease(watched.uid.subscribe());
        let cidrs = self.sync_pod_cidrs(watched.pod_cidrs.subscribe());
        let all = async { tokio::join!(status, lease, self.follow(&watched), cidrs) };
        let _ = shutdown.run_until_cancelled(all).await;
    }

    /// Makes the Node object, or brings an existing one's labels up to date.
    async fn register(&self) -> Result<Node> {
        let (nodes, name, labels) = (self.nodes(), &self.config.node_name, object::labels(&self.config));
        // Read first: admission sees a write that changes nothing too, and its webhook may need this node.
        let Some(node) = nodes.get_opt(name).await? else {
            return Ok(nodes.create(&PostParams::default(), &object::fresh(&self.config)).await?);
        };
        let stored = node.metadata.labels.as_ref();
        if labels.iter().all(|(key, value)| stored.and_then(|stored| stored.get(key)) == Some(value)) {
            return Ok(node);
        }
        let patch = json!({"metadata": {"labels": labels}});
        Ok(nodes.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await?)
    }

    async fn keep_status(&self, mut returned: watch::Receiver<()>, mut live: watch::Receiver<Conditions>) {
        let name = self.config.node_name.clone();
        self.events.node(&name, Level::Normal, "Starting", "Starting kubelet.".to_owned());
        let mut told: Option<NodeStatus> = None;
        let (mut pressures, mut devices) = (self.pressures.clone(), self.devices.changes());
        let mut closing = self.closing.clone();
        let mut volumes = self.attached.begun();
        let (mut last, mut devices_told) = (Instant::now(), None::<Instant>);
        let mut trouble = String::new();
        let mut wait = self.config.status_check.min(Duration::from_millis(200));
        loop {
            let result = self.one_status(&mut told, &mut last).await;
            match result {
                Ok(ready) => {
                    trouble.clear();
                    self.ready.send_replace(ready);
                    // Until it is ready the node looks more often.
                    wait = if ready { self.config.status_check } else { wait };
                }
                Err(error) => {
                    // Said once: a node may wait for an API server that it runs itself.
                    if trouble != error.to_string() {
                        trouble = error.to_string();
                        tracing::warn!(node = name, %error, "failed to update the node status");
                    }
                    told = None;
                    wait = wait.min(self.config.status_check / 10);
                }
            }
            tokio::select! {
                () = sleep(wait) => {}
                // What was sent last is no longer what the Node says, so it is read again.
                Ok(()) = returned.changed() => told = None,
                () = overwritten(&mut live, told.as_ref().map(object::own_conditions)) => told = None,
                // A shortage keeps pods away as soon as it is told.
                Ok(()) = pressures.changed() => {}
                Ok(()) = closing.changed() => {}
                // A pod waits until it is told that its volume is in use.
                Ok(()) = volumes.changed() => {}
                // Devices that come and go all the time are told as often as everything else.
                Ok(()) = devices.changed(), if devices_told.is_none_or(|at| at.elapsed() >= self.config.status_check) => {
                    devices_told = Some(Instant::now());
                }
            }
        }
    }

    /// Reports the status when it changed or the last report is old; whether the node is ready.
    async fn one_status(&self, told: &mut Option<NodeStatus>, last: &mut Instant) -> Result<bool> {
        let is_due = told.is_none() || last.elapsed() >= self.config.status_report;
        let old = match told.take() {
            Some(old) => old,
            None => {
                let node = self.in_time(self.register()).await?;
                self.prepare_network(node.spec.unwrap_or_default()).await;
                node.status.unwrap_or_default()
            }
        };
        let begun = *self.attached.begun().borrow();
        let measured = self.measure().await;
        let begun = measured.volumes_in_use.as_ref().map_or(0, |_| begun);
        let mut status = object::status(&self.config, &self.machine, &measured, &old, self.clock.now());
        if let Some(info) = status.node_info.as_mut().filter(|_| self.config.reports_server_version) {
            info.kubelet_version = match old.node_info.as_ref().filter(|_| !is_due) {
                Some(known) => known.kubelet_version.clone(),
                None => self.in_time(self.client.apiserver_version()).await?.git_version,
            };
        }
        let same = object::without_heartbeats(&old) == object::without_heartbeats(&status);
        if same && last.elapsed() < self.config.status_report {
            *told = Some(old);
            self.attached.tell(begun);
            return Ok(measured.is_ready());
        }
        let mut patch = json!({"status": status});
        // The copies of others' conditions may be old.
        if let Some(conditions) = patch["status"]["conditions"].as_array_mut() {
            conditions.retain(|condition| object::CONDITIONS.iter().any(|own| condition["type"] == *own));
        }
        if addresses::is_dual_stack(&status) || addresses::is_dual_stack(&old) {
            let live =
                self.in_time(self.nodes().get(&self.config.node_name)).await?.status.unwrap_or_default();
            patch["status"]["addresses"] = addresses::replacing(&status, &live);
        }
        let (nodes, params, patch) = (self.nodes(), PatchParams::default(), Patch::Strategic(&patch));
        self.attached.hear(&self.in_time(nodes.patch_status(&self.config.node_name, &params, &patch)).await?);
        self.attached.tell(begun);
        *last = Instant::now();
        self.say_changes(&old, &status);
        *told = Some(status);
        Ok(measured.is_ready())
    }

    async fn in_time<T, E: Into<crate::Error>>(
        &self,
        call: impl Future<Output = std::result::Result<T, E>>,
    ) -> Result<T> {
        timeout(self.config.lease_renew, call).await.map_err(|_| timed_out())?.map_err(Into::into)
    }

    fn say_changes(&self, old: &NodeStatus, new: &NodeStatus) {
        let is =
            |s: &NodeStatus| s.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True");
        let name = &self.config.node_name;
        let say = |what: &'static str| {
            self.events.node(name, Level::Normal, what, format!("Node {name} status is now: {what}"));
        };
        match (is(old), is(new)) {
            (false, true) => say("NodeReady"),
            (true, false) => say("NodeNotReady"),
            _ => {}
        }
    }

    async fn measure(&self) -> Measured {
        let runtime = self.runtime.info().await.unwrap_or_else(|error| RuntimeInfo {
            reason: "ContainerRuntimeUnavailable".to_owned(),
            message: error.to_string(),
            ..RuntimeInfo::default()
        });
        let images = self.runtime.images().list().await.unwrap_or_default();
        let [memory_pressure, disk_pressure, pid_pressure] = *self.pressures.borrow();
        let volumes_in_use = self.volumes_in_use().await;
        Measured {
            runtime,
            images,
            memory_pressure,
            disk_pressure,
            pid_pressure,
            volumes_in_use,
            devices: self.devices.amounts(),
            closing: *self.closing.borrow(),
        }
    }

    async fn volumes_in_use(&self) -> Option<Vec<String>> {
        if self.config.files == Files::Skip {
            return Some(Vec::new());
        }
        let root = self.config.root_dir.clone();
        let found = blocking(move || in_use(&root)).await;
        found.inspect_err(|error| tracing::warn!(%error, "failed to list the volumes in use")).ok()
    }

    /// Follows what others say of the node: its pod CIDRs, and what it has that only they know of.
    async fn follow(&self, watched: &Watched) {
        let source = Source::all::<Node>(self.client.clone(), seed_for(&self.config.node_name));
        let mut events =
            source.fields(format!("metadata.name={}", self.config.node_name)).events(decode::<Node>);
        let mut is_missing = false;
        while let Some(event) = events.next().await {
            let (spec, status) = match event {
                Event::Applied(node) => {
                    self.attached.hear(&node);
                    publish(&watched.uid, node.metadata.uid);
                    watched
                        .conditions
                        .send_replace(node.status.as_ref().map(object::own_conditions).unwrap_or_default());
                    (node.spec.unwrap_or_default(), node.status)
                }
                // One that makes no sense elsewhere has its ranges all the same.
                Event::Unreadable(node) => (node.part("spec"), None),
                Event::Begun => {
                    is_missing = watched.uid.borrow().is_some();
                    continue;
                }
                // The store was restored from before the node joined. Until it registers again, its pod CIDRs are free for others.
                Event::Listed(_) if is_missing => {
                    self.returned.send_replace(());
                    continue;
                }
                _ => continue,
            };
            is_missing = false;
            let cidrs = pod_cidrs::of(spec);
            if !cidrs.is_empty() {
                publish(&watched.pod_cidrs, cidrs);
            }
            self.advertise(status).await;
        }
    }

    /// Makes the extended resources that others have given the node allocatable.
    async fn advertise(&self, status: Option<NodeStatus>) {
        let Some(patch) = status.and_then(|status| object::advertised(&status, &self.devices.amounts()))
        else {
            return;
        };
        let (name, params) = (&self.config.node_name, PatchParams::default());
        if let Err(error) = self.nodes().patch_status(name, &params, &Patch::Merge(&patch)).await {
            tracing::warn!(%error, "failed to report extended resources");
        }
    }
}

/// Waits until the watch shows other conditions than those that were `told`, as when the node controller has marked them unknown.
async fn overwritten(live: &mut watch::Receiver<Conditions>, told: Option<Conditions>) {
    let Some(told) = told else { return std::future::pending().await };
    loop {
        if live.borrow().is_empty() || *live.borrow() == told {
            // The sender lives as long as this.
            let _ = live.changed().await;
            continue;
        }
        sleep(ECHO).await;
        if *live.borrow() != told {
            return;
        }
    }
}
