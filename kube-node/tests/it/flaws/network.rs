use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use ipnet::IpNet;
use kube_node::seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxId, async_trait};
use kube_node::testing::{NetworkHarness, network_suite};
use kube_node::{Error, Result};
use parking_lot::Mutex;

use super::assert_caught;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    None,
    AllocatesByCount,
    AllocatesWithoutLock,
    AllocatesOnEveryAdd,
    GivesOutNetworkAddress,
    LeaksAddresses,
    KeysByPod,
    RemoveIsNotIdempotent,
    RemoveSkipsMissingNamespace,
    ConfigureForgetsSandboxes,
    KeepsFirstCidr,
    CheckAlwaysPasses,
    GcRemovesAll,
    AddHangs,
}

#[derive(Default)]
struct Allocations {
    cidr: Option<IpNet>,
    added: BTreeMap<String, IpAddr>,
    taken: BTreeSet<IpAddr>,
}

struct FlawedNetwork {
    flaw: Flaw,
    state: Mutex<Allocations>,
}

impl FlawedNetwork {
    fn key(&self, pod: &PodNetwork) -> String {
        if self.flaw == Flaw::KeysByPod { pod.pod.to_string() } else { pod.sandbox.to_string() }
    }

    fn address_for(&self, pod: &PodNetwork) -> Option<IpAddr> {
        let state = self.state.lock();
        let cidr = state.cidr?;
        let known = state.added.get(&self.key(pod)).copied();
        let free = cidr.hosts().find(|ip| !state.taken.contains(ip));
        match self.flaw {
            Flaw::AllocatesOnEveryAdd => free,
            Flaw::AllocatesByCount => known.or(cidr.hosts().nth(state.added.len())),
            Flaw::GivesOutNetworkAddress if state.added.is_empty() => Some(cidr.network()),
            _ => known.or(free),
        }
    }
}

#[async_trait]
impl NetworkPlugin for FlawedNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        let mut state = self.state.lock();
        match self.flaw {
            Flaw::KeepsFirstCidr if state.cidr.is_some() => return Ok(()),
            Flaw::ConfigureForgetsSandboxes => *state = Allocations::default(),
            _ => {}
        }
        state.cidr = Some(pod_cidrs[0]);
        Ok(())
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let ip = self.address_for(pod).ok_or_else(|| Error::Failed("no free address".into()))?;
        match self.flaw {
            Flaw::AllocatesWithoutLock => tokio::task::yield_now().await,
            Flaw::AddHangs => std::future::pending().await,
            _ => {}
        }

        let mut state = self.state.lock();
        state.added.insert(self.key(pod), ip);
        state.taken.insert(ip);
        Ok(NetworkStatus { ips: vec![ip.into()], ..NetworkStatus::default() })
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        if self.flaw == Flaw::RemoveSkipsMissingNamespace && !pod.netns.starts_with(Path::new("/netns")) {
            return Ok(());
        }

        let mut state = self.state.lock();
        match state.added.remove(&self.key(pod)) {
            Some(ip) if self.flaw != Flaw::LeaksAddresses => _ = state.taken.remove(&ip),
            None if self.flaw == Flaw::RemoveIsNotIdempotent => return Err(Error::not_found("link", "veth")),
            _ => {}
        }
        Ok(())
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        if self.flaw == Flaw::CheckAlwaysPasses || self.state.lock().added.contains_key(&self.key(pod)) {
            return Ok(());
        }
        Err(Error::Failed("not added".into()))
    }

    async fn ready(&self) -> Result<NetworkReady> {
        Ok(NetworkReady { ready: true, ..NetworkReady::default() })
    }

    async fn gc(&self, _: &[SandboxId]) -> Result<()> {
        if self.flaw == Flaw::GcRemovesAll {
            self.state.lock().added.clear();
        }
        Ok(())
    }
}

async fn run_suite(flaw: Flaw) {
    let plugin = Arc::new(FlawedNetwork { flaw, state: Mutex::default() });
    network_suite(&NetworkHarness::new(plugin, ["/netns/a", "/netns/b"])).await;
}

#[tokio::test(start_paused = true)]
async fn network_suite_catches_flaws() {
    run_suite(Flaw::None).await;
    for (flaw, rule) in [
        (Flaw::AllocatesByCount, "an address in use is not given out"),
        (Flaw::AllocatesWithoutLock, "concurrent sandboxes share no address"),
        (Flaw::AllocatesOnEveryAdd, "a second `add` returns the result of the first"),
        (Flaw::GivesOutNetworkAddress, "the first address of a CIDR is not given out"),
        (Flaw::LeaksAddresses, "`remove` frees the address"),
        (Flaw::KeysByPod, "state is keyed by the sandbox"),
        (Flaw::RemoveIsNotIdempotent, "`remove` succeeds for an unknown sandbox"),
        (Flaw::RemoveSkipsMissingNamespace, "`remove` releases a sandbox whose namespace is gone"),
        (Flaw::ConfigureForgetsSandboxes, "a sandbox keeps its network when the CIDRs change"),
        (Flaw::KeepsFirstCidr, "an address of the current CIDR"),
        (Flaw::CheckAlwaysPasses, "`check` fails with `Failed` for an unknown sandbox"),
        (Flaw::GcRemovesAll, "`gc` keeps the valid sandboxes"),
        (Flaw::AddHangs, "`add` succeeds on a configured network: still waiting"),
    ] {
        assert_caught(flaw, rule, run_suite(flaw)).await;
    }
}
