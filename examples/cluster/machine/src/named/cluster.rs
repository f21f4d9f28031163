//! The handle of one named cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::state_dir::StateDir;
use kube_cluster_programs::{client, host, json_file};
use kube_node_host::user_namespace::UserNamespace;
use tokio::time::Instant;

use super::clusters::refused;
use super::context::ContextName;
use super::inside::admin::AdminRequest;
use super::layout::{self, CONFIG, ClusterRecord, KUBECONFIG, LogFiles, SUPERVISOR};
use super::membership::run_in;
use super::protocol::{self, Request};
use super::stop_socket::StoppedPods;
use super::{
    ClusterSpec, ClusterStatus, Endpoint, HostPorts, MachineSettings, NamedNode, NodeStatus, context, helper,
    host_checks, readiness, removal, stop_socket,
};
use crate::Error;
use crate::components::health::observe::within;
use crate::config::MachineConfig;
use crate::host::rootless::holder::{Holder, StartingHolder};
use crate::host::rootless::{cgroup, limitation};

const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// The time for stopping a node's pods, beyond the grace periods of the ordinary and the critical ones.
const STOP_MARGIN: Duration = Duration::from_secs(30);

/// A named cluster, running or stopped. Dropping the handle changes nothing.
#[derive(Clone, Debug)]
pub struct NamedCluster {
    dir: PathBuf,
    /// The record when the cluster was opened.
    pub(super) record: ClusterRecord,
    max_grace_period: Duration,
}

impl NamedCluster {
    /// Returns the cluster's name.
    pub fn name(&self) -> &str {
        &self.record.name
    }

    /// Returns the spec that the cluster had when it was opened.
    pub fn spec(&self) -> &ClusterSpec {
        &self.record.spec
    }

    /// Returns the directory with the cluster's files and logs.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of the administrator's kubeconfig, which each start writes.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join(KUBECONFIG)
    }

    /// Returns a kubeconfig with only this cluster's context, as [`add_context`](Self::add_context) writes it.
    ///
    /// # Errors
    /// Fails if the cluster has never started.
    pub fn export_kubeconfig(&self) -> Result<String, Error> {
        Ok(context::added("", self.context_name(), &self.kubeconfig())?)
    }

    /// Returns the path of the file from which the `cluster` binary sets the cluster's settings at each start.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join(CONFIG)
    }

    /// False for a cluster of a release that ignored a `config.yaml`, so that one may be invalid or unrelated.
    pub fn has_config_files(&self) -> bool {
        self.record.has_config_files
    }

    /// Replaces the settings of the cluster, or those of one node. Returns whether they have changed, in which case a
    /// running node has to be stopped and started.
    ///
    /// # Errors
    /// Refuses invalid settings, and an unknown node.
    pub fn set_settings(&self, node: Option<&str>, settings: MachineSettings) -> Result<bool, Error> {
        let node = node.map(|name| self.node(name)).transpose()?;

        self.update_spec(|spec| {
            match node {
                None => spec.settings = settings,
                Some(node) if node.spec.settings == settings => {}
                Some(node) => {
                    spec.pin_nodes();
                    let own = spec.nodes.iter_mut().find(|other| other.identity == node.spec.identity);
                    own.ok_or("the node has been removed")?.settings = settings;
                }
            }
            Ok(())
        })
    }

    /// Chooses the ports that the cluster takes on the host after its next stop. Returns whether that is a change.
    ///
    /// # Errors
    /// Fails if the cluster's record cannot be written.
    pub fn set_host_ports(&self, ports: HostPorts) -> Result<bool, Error> {
        self.update_spec(|spec| {
            spec.host_ports = ports;
            Ok(())
        })
    }

    /// Returns a client with the administrator's credentials.
    ///
    /// # Errors
    /// Fails if the cluster has never started.
    pub async fn client(&self) -> Result<Client, Error> {
        Ok(client::from_kubeconfig(&self.kubeconfig()).await?)
    }

    /// Returns the nodes, control plane nodes first.
    pub fn nodes(&self) -> Vec<NamedNode> {
        self.current_record().nodes(&self.dir)
    }

    /// Returns a node by its name, with or without the cluster's: `dev-worker2` or `worker2`.
    ///
    /// # Errors
    /// Refuses an unknown name.
    pub fn node(&self, name: &str) -> Result<NamedNode, Error> {
        let nodes = self.nodes();
        let prefixed = format!("{}-{name}", self.name());

        if let Some(node) = nodes.iter().find(|node| node.name == name || node.name == prefixed) {
            return Ok(node.clone());
        }

        let names: Vec<_> = nodes.iter().map(NamedNode::name).collect();
        Err(Error::new(ErrorKind::Refused, format!("there is no node {name}, only {}", names.join(", "))))
    }

    /// Returns the state of the nodes, and the addresses on the host.
    ///
    /// # Errors
    /// Fails if the supervisor runs and does not respond, or if the state of a process cannot be read.
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        let supervisor = self.supervisor()?;
        let endpoints = match supervisor {
            Some(_) => self.call(Request::Endpoints, STATUS_TIMEOUT).await?,
            None => Vec::new(),
        };

        let mut limitations = match &supervisor {
            Some(supervisor) if !host::is_root() => rootless_limitations(supervisor),
            _ => Vec::new(),
        };
        limitations.extend(host_checks::hidden_networks(&self.current_record().spec).unwrap_or_default());

        Ok(ClusterStatus {
            name: self.name().to_owned(),
            pid: supervisor.as_ref().map(|supervisor| supervisor.process.pid),
            nodes: self.nodes().into_iter().map(node_status).collect::<Result<_, _>>()?,
            endpoints,
            limitations,
        })
    }

    /// Starts the stopped nodes, also after a crash or a reboot, and returns when pods can run. The contexts
    /// follow a change of the API server's port or of the credentials, and lost ones are restored.
    ///
    /// # Errors
    /// Fails if the host cannot run containers, a port is taken, or a node fails. The other nodes keep running.
    pub async fn start(&self) -> Result<(), Error> {
        helper::require_hook()?;
        let record = ClusterRecord::read(&self.dir)?;
        let is_first_start = !record.has_started();
        super::copy::refuse_shared_volumes(&record, &self.dir)?;

        self.start_supervisor().await?;
        let endpoints = match self.request_start(Request::Start).await {
            Ok(endpoints) => endpoints,
            Err(error) if is_first_start => {
                return Err(host_checks::unsupported_file_system(&self.dir).unwrap_or(error).into());
            }
            Err(error) => return Err(error.into()),
        };

        let client = self.client().await?;
        let nodes = record.nodes(&self.dir);
        if is_first_start {
            readiness::initialize(&client, &record.spec, &nodes).await?;
        }
        readiness::wait(&client, &record.spec, &nodes).await?;

        for kubeconfig in &record.kubeconfigs {
            if is_first_start {
                context::add(kubeconfig, self.context_name(), &self.kubeconfig())?;
            } else if let Err(error) = context::restore(kubeconfig, self.context_name(), &self.kubeconfig()) {
                tracing::warn!(%error, "failed to restore the context, so {} may lack it", kubeconfig.display());
            }
        }

        let api_port = endpoints.iter().find(|it| it.is_api_server()).map(|api| api.address.port());
        Ok(self.update_record(|record| record.set_started(&self.dir, api_port))?)
    }

    /// Starts one node of a running cluster, and returns when pods can run on it.
    ///
    /// # Errors
    /// Refuses a stopped cluster, and a node that would have no control plane. Fails if the node does.
    pub async fn start_node(&self, name: &str) -> Result<(), Error> {
        let node = self.node(name)?;
        self.require_control_plane(&node)?;

        self.request_start(Request::StartNode(node.name.clone())).await?;
        Ok(readiness::wait(&self.client().await?, &self.current_record().spec, &[node]).await?)
    }

    /// Sets the longest grace period that [`stop`](Self::stop) and [`stop_node`](Self::stop_node) of this handle give
    /// a pod. Zero kills pods at once, as a power failure does. Default: 2 min.
    #[must_use]
    pub fn with_max_grace_period(self, max_grace_period: Duration) -> Self {
        Self { max_grace_period, ..self }
    }

    /// Terminates all pods as a deletion does, then kills the cluster's processes. Its files are kept, and the pods
    /// run again after a [start](Self::start), or if this future is dropped.
    ///
    /// # Errors
    /// Fails if a process does not exit.
    pub async fn stop(&self) -> Result<(), Error> {
        let _lock = self.lock().await?;
        self.shut_down(&self.nodes()).await?;
        Ok(self.kill().await?)
    }

    /// Like [`stop`](Self::stop), for one node. It becomes NotReady, and is not drained.
    ///
    /// # Errors
    /// Fails if the node is unknown, or does not exit.
    pub async fn stop_node(&self, name: &str) -> Result<(), Error> {
        let node = self.node(name)?;
        self.shut_down(std::slice::from_ref(&node)).await?;
        Ok(self.kill_node(&node).await?)
    }

    /// Stops the cluster, and removes its contexts and its files, with all volumes. The files of mounts stay, as do
    /// files that the user has put beside the cluster's.
    ///
    /// # Errors
    /// Refuses a directory in which the host has a mount. After a failure, the call can be repeated.
    pub async fn delete(&self) -> Result<(), Error> {
        let remedy = "repair that file, or use --force to leave the context in it";
        for kubeconfig in ClusterRecord::read(&self.dir)?.kubeconfigs {
            context::check_removal(&kubeconfig, &self.kubeconfig())
                .map_err(|error| Error::new(ErrorKind::Refused, format!("{error}: {remedy}")))?;
        }

        self.delete_with(|error| {
            let message = format!("the nodes are deleted, but not the context: {error}: {remedy}");
            Err(Failure::from(message).into())
        })
        .await
    }

    /// Like [`delete`](Self::delete), but skips the kubeconfigs that cannot be edited, and returns a warning for each.
    ///
    /// # Errors
    /// Refuses a directory in which the host has a mount. After a failure, the call can be repeated.
    pub async fn force_delete(&self) -> Result<Vec<String>, Error> {
        let mut warnings = Vec::new();
        self.delete_with(|error| {
            warnings.push(format!("the context was not removed: {error}"));
            Ok(())
        })
        .await?;
        Ok(warnings)
    }

    /// Deletes the cluster. `on_context_error` decides whether to go on if a context cannot be removed.
    async fn delete_with(
        &self,
        mut on_context_error: impl FnMut(Failure) -> Result<(), Error>,
    ) -> Result<(), Error> {
        removal::refuse_mounts(&self.dir)?;
        for node in self.nodes() {
            removal::warn_of_volumes_outside_mount(&node);
        }

        let lock = self.lock().await?;
        self.kill().await?;

        // The data goes first, because editing a kubeconfig needs free space.
        let cluster = self.clone();
        let lock = run_locked(lock, move || removal::remove_data(&cluster)).await?;

        // Once the CA is deleted, nothing identifies the entries.
        for kubeconfig in ClusterRecord::read(&self.dir)?.kubeconfigs {
            if let Err(error) = context::remove(&kubeconfig, &self.kubeconfig()) {
                on_context_error(error)?;
            }
        }

        removal::remove_records(&self.dir)?;
        lock.unlock();
        Ok(())
    }

    /// Adds or updates the cluster's context, and makes it current. A cluster that has never started
    /// does so at its first start. [`delete`](Self::delete) removes it.
    ///
    /// # Errors
    /// Fails if the name belongs to another cluster there, or the file cannot be written.
    pub fn add_context(&self, kubeconfig: &Path) -> Result<(), Error> {
        let kubeconfig = std::path::absolute(kubeconfig).map_err(Failure::from)?;
        self.update_record(|record| {
            record.kubeconfigs.retain(|known| *known != kubeconfig);
            record.kubeconfigs.push(kubeconfig.clone());
        })?;

        if self.kubeconfig().exists() {
            context::add(&kubeconfig, self.context_name(), &self.kubeconfig())?;
        }
        Ok(())
    }

    pub(super) fn read(dir: &Path) -> Result<Self, Failure> {
        let record = ClusterRecord::read(dir)?;
        Ok(Self { dir: dir.to_owned(), record, max_grace_period: MachineConfig::DEFAULT_MAX_GRACE_PERIOD })
    }

    /// Returns the current and the previous log of the supervisor and of each node.
    pub(super) fn logs(&self) -> Vec<LogFiles> {
        let names = self.nodes().into_iter().map(|node| node.name).chain([SUPERVISOR.to_owned()]);
        names.map(|name| layout::logs(&self.dir, &name)).collect()
    }

    /// Reads the record again, since other commands change it. If that fails, as after a deletion, returns the
    /// record from when the cluster was opened.
    pub(super) fn current_record(&self) -> ClusterRecord {
        ClusterRecord::read(&self.dir).unwrap_or_else(|_| self.record.clone())
    }

    /// Refuses unless most control plane nodes run once `starting` does.
    pub(super) fn require_control_plane(&self, starting: &NamedNode) -> Result<(), Error> {
        if self.supervisor()?.is_some() && readiness::has_quorum_with(starting, &self.nodes()) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Refused,
            format!("the control plane of {} is stopped: start the whole cluster", self.name()),
        ))
    }

    /// Saves a change of the spec if it is valid, and returns whether there was one.
    pub(super) fn update_spec(
        &self,
        change: impl FnOnce(&mut ClusterSpec) -> Result<(), Failure>,
    ) -> Result<bool, Error> {
        let lock = StateDir::lock(&self.dir)?;
        let mut record = ClusterRecord::read(&self.dir)?;
        let before = record.spec.clone();
        change(&mut record.spec)?;

        let is_changed = record.spec != before;
        if is_changed {
            record.spec.check().map_err(refused)?;
            if record.has_started() {
                record.spec.check_change_from(&before).map_err(refused)?;
            }
            record.write(&self.dir)?;
        }
        lock.unlock();
        Ok(is_changed)
    }

    fn context_name(&self) -> ContextName<'_> {
        self.spec().context.as_deref().map_or(ContextName::Default(self.name()), ContextName::Exact)
    }

    fn supervisor(&self) -> Result<Option<Holder>, Failure> {
        match layout::read_process::<Holder>(&self.dir, SUPERVISOR)? {
            Some(holder) if holder.process.is_running()? => Ok(Some(holder)),
            _ => Ok(None),
        }
    }

    async fn start_supervisor(&self) -> Result<(), Failure> {
        let lock = self.lock().await?;
        if self.supervisor()?.is_some() {
            return Ok(());
        }

        // A supervisor that has crashed leaves its record and its cgroup behind.
        self.kill().await?;

        let dir = self.dir.clone();
        run_locked(lock, move || launch_supervisor(&dir)).await?.unlock();
        Ok(())
    }

    /// Stops the pods of `nodes`, and kills the nodes. Does nothing without a grace period.
    async fn shut_down(&self, nodes: &[NamedNode]) -> Result<(), Failure> {
        if self.max_grace_period.is_zero() {
            return Ok(());
        }

        // All machines run until the last pod has stopped, since it may need the API, DNS or a Service.
        let requests: Vec<_> = nodes.iter().map(|node| self.ask_kubelet(node)).collect();
        let _stopped = join_all(requests).await;

        let kills: Vec<_> = nodes.iter().map(|node| self.stop_remaining_pods(node)).collect();
        join_all(kills).await.into_iter().collect()
    }

    /// Asks a node's kubelet to stop its pods. They stay stopped until the result is dropped.
    async fn ask_kubelet(&self, node: &NamedNode) -> Option<StoppedPods> {
        // `stop_remaining_pods` reports a node whose state cannot be read.
        let init = node.init().ok()??;
        match within(self.stop_timeout(), stop_socket::stop_pods(&init, self.max_grace_period)).await {
            Ok(stopped) => Some(stopped),
            Err(error) => {
                tracing::debug!(%error, node = node.name, "no kubelet stops the pods");
                None
            }
        }
    }

    /// Stops the static pods and those that the kubelet has not, and kills the node before its machine starts again.
    async fn stop_remaining_pods(&self, node: &NamedNode) -> Result<(), Failure> {
        let Some(init) = node.init()? else { return Ok(()) };

        // A node has to stop even if it is broken, or runs an earlier release that does not know the request.
        let stopping = run_in(node, AdminRequest::StopPods { max_grace_period: self.max_grace_period });
        if let Err(error) = within(self.stop_timeout(), stopping).await {
            tracing::warn!(%error, "the pods of {} are killed without their grace period", node.name);
        }
        init.kill().await
    }

    fn stop_timeout(&self) -> Duration {
        self.max_grace_period.saturating_mul(2).saturating_add(STOP_MARGIN)
    }

    pub(super) async fn kill_node(&self, node: &NamedNode) -> Result<(), Failure> {
        if self.supervisor()?.is_some() {
            self.call(Request::StopNode(node.name.clone()), START_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Ends the processes, which take their mounts and networks along, and removes their cgroups.
    async fn kill(&self) -> Result<(), Failure> {
        let Some(supervisor) = layout::read_process::<Holder>(&self.dir, SUPERVISOR)? else { return Ok(()) };
        supervisor.process.kill().await?;
        for node in self.nodes() {
            if let Some(init) = node.init()? {
                init.kill().await?;
            }
        }

        if supervisor.process.is_from_this_boot()? {
            cgroup::remove(supervisor.cgroup.as_deref());
        }
        json_file::remove(&layout::process_file(&self.dir, SUPERVISOR))
    }

    /// Starts nodes, which rewrites the cluster's kubeconfig, and updates the contexts from it.
    pub(super) async fn request_start(&self, request: Request) -> Result<Vec<Endpoint>, Failure> {
        // After a rotation, only the former CA identifies the entries.
        let previous = fs::read_to_string(self.kubeconfig());
        let endpoints = self.call(request, START_TIMEOUT).await?;
        // Before the first start, there was no kubeconfig.
        let previous = previous.or_else(|_| fs::read_to_string(self.kubeconfig()))?;

        for kubeconfig in ClusterRecord::read(&self.dir)?.kubeconfigs {
            if let Err(error) = context::refresh(&kubeconfig, &previous, &self.kubeconfig()) {
                tracing::warn!(%error, "failed to update the context, so {} may be stale", kubeconfig.display());
            }
        }
        Ok(endpoints)
    }

    async fn call(&self, request: Request, timeout: Duration) -> Result<Vec<Endpoint>, Failure> {
        let cause: Failure = match tokio::time::timeout(timeout, protocol::call(&self.dir, &request)).await {
            // The response itself may be an error that the supervisor reports.
            Ok(Ok(response)) => return Ok(response?),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        Err(format!("the supervisor of {} does not respond: {cause}", self.name()).into())
    }

    /// Waits for another command, or for the rest of a cancelled call.
    async fn lock(&self) -> Result<StateDir, Failure> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let error = match StateDir::lock(&self.dir) {
                Ok(lock) => return Ok(lock),
                Err(error) => error,
            };

            let is_held_by_another = ErrorKind::of(&*error) == ErrorKind::DataDirInUse;
            if !is_held_by_another || Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(LOCK_POLL_INTERVAL).await;
        }
    }

    fn update_record(&self, change: impl FnOnce(&mut ClusterRecord)) -> Result<(), Failure> {
        let lock = StateDir::lock(&self.dir)?;
        let mut record = ClusterRecord::read(&self.dir)?;
        change(&mut record);
        record.write(&self.dir).map(|()| lock.unlock())
    }
}

/// Keeps the lock until `work` ends, even if the caller is cancelled.
async fn run_locked(
    lock: StateDir,
    work: impl FnOnce() -> Result<(), Failure> + Send + 'static,
) -> Result<StateDir, Failure> {
    tokio::task::spawn_blocking(move || work().map(|()| lock)).await?
}

/// Starts the supervisor, and records it before it is allowed to outlive this process. Blocks.
fn launch_supervisor(dir: &Path) -> Result<(), Failure> {
    fs::create_dir_all(dir.join(layout::RUN))?;
    let (holder, starting) = StartingHolder::start_as(helper::SUPERVISOR, dir)?;
    layout::write_process(dir, SUPERVISOR, &holder)?;
    starting.keep()
}

fn node_status(node: NamedNode) -> Result<NodeStatus, Failure> {
    let pid = node.init()?.map(|init| init.pid);
    Ok(NodeStatus { role: node.role(), ip: node.ip, name: node.name, pid })
}

fn rootless_limitations(supervisor: &Holder) -> Vec<String> {
    let namespace = UserNamespace::read(&supervisor.process.proc_dir());
    let ids = limitation::ids_with_remedy(namespace.as_ref(), "then stop and start the cluster");

    let all = [ids, limitation::cgroup_limitation(supervisor)].into_iter().flatten();
    all.map(|limitation| format!("{}: {}", limitation.message, limitation.remedy)).collect()
}
