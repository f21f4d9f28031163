//! The fake runtime's state and its transitions. Does no I/O and never blocks.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    net::{IpAddr, Ipv4Addr},
    ops::{Deref, DerefMut},
    path::PathBuf,
};

use ipnet::IpNet;
use jiff::Timestamp;

use super::{
    Script, Selector,
    keyed::{Keyed, LookupKeys},
    load::SimulatedUsage,
    record::FakeContainer,
    script_table::ScriptTable,
};
use crate::{
    Error, Result,
    pod::names::POD_UID,
    seam::{
        ContainerConfig, ContainerFilter, ContainerId, ContainerReason, ContainerState, ContainerStatus,
        ImageStatus, NodeStats, RegistryAuth, SandboxConfig, SandboxId, SandboxState, SandboxStatus,
    },
};

#[derive(Debug)]
pub(super) struct FakeRuntimeState {
    pub(super) sandboxes: BTreeMap<SandboxId, Keyed<SandboxStatus>>,
    pub(super) containers: BTreeMap<ContainerId, Keyed<FakeContainer>>,
    pub(super) images: BTreeMap<String, ImageStatus>,
    pub(super) scripts: ScriptTable,
    /// The credentials that each private repository accepts.
    pub(super) logins: HashMap<String, Vec<RegistryAuth>>,
    pub(super) cidrs: Vec<IpNet>,
    pub(super) needs_cidrs: bool,
    /// The node's start time, and the CPU time of containers that have exited since.
    since: Timestamp,
    exited_cpu_nanos: u64,
    next_id: u64,
    next_address: u128,
}

impl FakeRuntimeState {
    pub(super) fn new(cidrs: Vec<IpNet>, since: Timestamp) -> Self {
        Self {
            sandboxes: BTreeMap::new(),
            containers: BTreeMap::new(),
            images: BTreeMap::new(),
            scripts: ScriptTable::default(),
            logins: HashMap::new(),
            needs_cidrs: false,
            cidrs,
            since,
            exited_cpu_nanos: 0,
            next_id: 0,
            next_address: 0,
        }
    }

    /// Returns the state after a power failure. IDs continue, because pod statuses still have the old ones.
    pub(super) fn rebooted(&self, now: Timestamp) -> Self {
        Self {
            scripts: self.scripts.clone(),
            logins: self.logins.clone(),
            next_id: self.next_id,
            next_address: self.next_address,
            ..Self::new(self.cidrs.clone(), now)
        }
    }

    /// Sets a script, and applies its resource usage to the existing containers.
    pub(super) fn set_script(&mut self, selector: Selector, script: Script, now: Timestamp) {
        self.scripts.insert(selector, script);
        for container in self.containers.values_mut() {
            let Some(pod) = self.sandboxes.get(&container.status.sandbox) else { continue };
            let script = self.scripts.for_container(&container.status, pod);
            container.set_usage(&script, now);
        }
    }

    fn generate_id(&mut self) -> String {
        self.next_id += 1;
        format!("{:064x}", self.next_id)
    }

    pub(super) fn add_sandbox(&mut self, config: &SandboxConfig, now: Timestamp) -> Result<SandboxId> {
        let id = SandboxId(self.generate_id());
        let host_network = config.linux.namespaces.network == crate::seam::NamespaceMode::Node;
        let ips = if host_network { Vec::new() } else { self.allocate_ips()? };
        let status = SandboxStatus {
            id: id.clone(),
            pod: config.pod.clone(),
            attempt: config.attempt,
            state: SandboxState::Ready,
            created_at: now,
            ips,
            labels: config.labels.clone(),
            annotations: config.annotations.clone(),
        };
        let keys = LookupKeys::new(Some(&config.pod.uid), Some(&id));
        self.sandboxes.insert(id.clone(), Keyed::new(keys, status));
        Ok(id)
    }

    /// Allocates one IP from each pod CIDR, round robin so that addresses are not reused soon.
    fn allocate_ips(&mut self) -> Result<Vec<IpAddr>> {
        let ready = self.sandboxes.values().filter(|sandbox| sandbox.state == SandboxState::Ready);
        let used: HashSet<IpAddr> = ready.flat_map(|sandbox| sandbox.ips.iter().copied()).collect();
        self.cidrs.clone().iter().map(|cidr| self.allocate_ip(cidr, &used)).collect()
    }

    fn allocate_ip(&mut self, cidr: &IpNet, used: &HashSet<IpAddr>) -> Result<IpAddr> {
        /// The offset of the first pod IP, after the network and gateway addresses.
        const FIRST_OFFSET: u128 = 2;
        /// The number of addresses that are not allocated: those two, and the broadcast address.
        const RESERVED: u128 = 3;

        // The cap keeps the shift from overflowing for `::/0`.
        let bits = u32::from(cidr.max_prefix_len() - cidr.prefix_len()).min(64);
        let usable = (1u128 << bits).saturating_sub(RESERVED).max(1);

        // One attempt more than there are used addresses finds a free one, unless the CIDR is full.
        for _ in 0..=used.len() {
            let offset = FIRST_OFFSET + self.next_address % usable;
            self.next_address += 1;
            let address = offset_address(cidr.network(), offset);
            if !used.contains(&address) {
                return Ok(address);
            }
        }
        Err(Error::Failed(format!("no addresses left in {cidr}")))
    }

    pub(super) fn add_container(
        &mut self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
        now: Timestamp,
    ) -> Result<ContainerId> {
        let sandbox_status =
            self.sandboxes.get(sandbox).ok_or_else(|| Error::not_found("sandbox", &sandbox.0))?;
        if sandbox_status.state != SandboxState::Ready {
            return Err(Error::Conflict(format!("sandbox {sandbox} is not ready")));
        }
        if self.has_instance(sandbox, &config.name, config.attempt) {
            return Err(Error::Conflict(format!(
                "container {} attempt {} exists already",
                config.name, config.attempt
            )));
        }

        let pod_uid = sandbox_status.pod.uid.clone();
        let id = ContainerId(self.generate_id());
        let status = ContainerStatus {
            id: id.clone(),
            sandbox: sandbox.clone(),
            name: config.name.clone(),
            attempt: config.attempt,
            state: ContainerState::Created,
            created_at: now,
            image: config.user_image.clone(),
            image_ref: config.image.clone(),
            log_path: log_path(config, sandbox_config),
            labels: config.labels.clone(),
            annotations: config.annotations.clone(),
            ..ContainerStatus::default()
        };
        if let Some(pod) = self.sandboxes.get(sandbox)
            && let Some(text) = self.scripts.create_error(&status, pod)
        {
            return Err(Error::Failed(text));
        }

        let load = SimulatedUsage::new(config, sandbox_config);
        let container = FakeContainer {
            status,
            pod_uid,
            resources: config.linux.resources.clone(),
            cdi_devices: config.cdi_devices.clone(),
            default_load: load,
            load,
            load_since: now,
            earlier_cpu_nanos: 0,
        };
        let keys = LookupKeys::new(config.labels.get(POD_UID), Some(sandbox));
        self.containers.insert(id.clone(), Keyed::new(keys, container));
        Ok(id)
    }

    /// Returns whether a sandbox already has a container with this name and attempt number.
    fn has_instance(&self, sandbox: &SandboxId, name: &str, attempt: u32) -> bool {
        let keys = LookupKeys::new(None, Some(sandbox));
        let candidates = self.containers.values().filter(|container| container.may_match(keys));
        candidates
            .map(|container| &container.status)
            .any(|status| status.sandbox == *sandbox && status.name == name && status.attempt == attempt)
    }

    pub(super) fn matching(&self, filter: &ContainerFilter) -> impl Iterator<Item = &FakeContainer> {
        let keys = LookupKeys::new(filter.labels.get(POD_UID), filter.sandbox.as_ref());
        let candidates = self.containers.values().filter(move |container| container.may_match(keys));
        candidates.map(Deref::deref).filter(|container| filter.matches(&container.status))
    }

    pub(super) fn container(&mut self, id: &ContainerId) -> Result<&mut FakeContainer> {
        self.containers
            .get_mut(id)
            .map(DerefMut::deref_mut)
            .ok_or_else(|| Error::not_found("container", &id.0))
    }

    /// Returns the container if it is running, and fails with `Conflict` if it is not.
    pub(super) fn running(&mut self, id: &ContainerId) -> Result<&mut FakeContainer> {
        let container = self.container(id)?;
        match container.status.state {
            ContainerState::Running => Ok(container),
            _ => Err(Error::Conflict(format!("container {id} is not running"))),
        }
    }

    /// Starts a created container. If the script has a start error, fails with `Failed` and that message instead.
    pub(super) fn start(
        &mut self,
        id: &ContainerId,
        script: &Script,
        now: Timestamp,
    ) -> Result<(ContainerStatus, String)> {
        let container = self.container(id)?;
        if container.status.state != ContainerState::Created {
            return Err(Error::Conflict(format!("container {id} was started before")));
        }
        if let Some(text) = &script.start_error {
            container.status.message = text.to_owned();
            return Err(Error::Failed(text.to_owned()));
        }
        container.set_usage(script, now);
        container.status.state = ContainerState::Running;
        container.status.started_at = Some(now);
        Ok((container.status.clone(), container.pod_uid.clone()))
    }

    /// Marks a container as exited and returns its pod's UID. Returns `None` if the container is neither
    /// created nor running.
    pub(super) fn mark_exited(
        &mut self,
        id: &ContainerId,
        exit_code: i32,
        reason: ContainerReason,
        now: Timestamp,
    ) -> Option<String> {
        let container = self.containers.get_mut(id)?;
        if !matches!(container.status.state, ContainerState::Running | ContainerState::Created) {
            return None;
        }
        self.exited_cpu_nanos = self.exited_cpu_nanos.saturating_add(container.cpu_nanos(now));
        container.status.state = ContainerState::Exited;
        container.status.exit_code = exit_code;
        container.status.reason = reason;
        container.status.finished_at = Some(now);
        Some(container.pod_uid.clone())
    }

    /// Returns the simulated resource usage of the whole node.
    pub(super) fn node_stats(&self, now: Timestamp) -> NodeStats {
        let mut stats = NodeStats::default();
        stats.at = now;
        stats.cpu_nanos = SimulatedUsage::IDLE.cpu_nanos(self.since, now) + self.exited_cpu_nanos;
        stats.memory_working_set = SimulatedUsage::IDLE.memory;

        for container in self.containers.values() {
            if container.status.state == ContainerState::Running {
                stats.cpu_nanos += container.cpu_nanos(now);
                stats.memory_working_set += container.load.memory;
            }
        }
        stats
    }

    /// Returns a container's script, or the default one if the container does not exist.
    pub(super) fn script_of(&mut self, id: &ContainerId) -> Script {
        let Some(container) = self.containers.get(id) else { return Script::default() };
        let Some(pod) = self.sandboxes.get(&container.status.sandbox) else { return Script::default() };
        self.scripts.for_container(&container.status, pod)
    }
}

fn offset_address(network: IpAddr, offset: u128) -> IpAddr {
    match network {
        IpAddr::V4(v4) => IpAddr::V4(Ipv4Addr::from(u32::from(v4).wrapping_add(offset as u32))),
        IpAddr::V6(v6) => IpAddr::V6((u128::from(v6).wrapping_add(offset)).into()),
    }
}

/// Returns the termination reason for an exit code.
pub(super) fn reason_for(exit_code: i32) -> ContainerReason {
    if exit_code == 0 { ContainerReason::Completed } else { ContainerReason::Error }
}

/// Returns a container's log file, or an empty path if it has none.
fn log_path(config: &ContainerConfig, sandbox_config: &SandboxConfig) -> PathBuf {
    if config.log_path.is_empty() || sandbox_config.log_dir.is_empty() {
        return PathBuf::new();
    }
    sandbox_config.log_dir.join(&config.log_path)
}
