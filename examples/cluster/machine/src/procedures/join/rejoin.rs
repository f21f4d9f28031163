//! Weighs the address, token and CA hash that a joined machine is given against its own record.
//!
//! A config file keeps the input of the first join, long after its machine is gone and its CA is replaced. So input
//! counts only while it is new.

use std::time::Duration;

use kube_api_pki::pki::is_signed_by;
use kube_cluster_compose::Failure;
use kube_cluster_programs::reach;
use kube_node::internal::KeyHash;

use super::executor::DiscoveredJoinData;
use super::observe::run_discovery;
use super::plan::{DiscoveryOutcome, JoinPlanInput};
use crate::components::bootstrap::discover::{self, DiscoveredCluster};
use crate::components::health::observe::within;
use crate::components::identity::cluster::ClusterIdentity;
use crate::components::identity::{ClusterCheck, ClusterMismatch};
use crate::config::JoinRequest;
use crate::state::history::{ClusterBinding, DataDirState};
use crate::state::joined::JoinRecord;
use crate::state::keys::split_certificates;
use crate::state::role::MachineRole;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the machine's record, updated with a newer address or CA from the request.
pub(super) async fn observe(
    facts: &mut JoinPlanInput,
    joined: JoinRecord,
    request: &JoinRequest,
) -> Result<DiscoveredJoinData, Failure> {
    let has_used = joined.has_used(request);
    let mut rejoin = Rejoin { facts, joined, request, cluster: None };
    if has_used == Some(true) && !request.force && rejoin.has_certificate_of_ca() {
        return Ok(rejoin.finish());
    }

    let record = rejoin.joined.clone();
    rejoin.apply_input().await?;

    // An earlier release kept no record of its input, so this may be unchanged too.
    if has_used != Some(false) && !request.force && !rejoin.is_known_cluster() {
        tracing::warn!(
            "the address, token and CA hash do not lead to this machine's cluster, and are ignored"
        );
        rejoin.joined = record;
        rejoin.facts.is_hash_known = true;
        rejoin.facts.discovery = DiscoveryOutcome::Skipped;
    }
    Ok(rejoin.finish())
}

struct Rejoin<'a> {
    facts: &'a mut JoinPlanInput,
    joined: JoinRecord,
    request: &'a JoinRequest,
    cluster: Option<ClusterIdentity>,
}

impl Rejoin<'_> {
    async fn apply_input(&mut self) -> Result<(), Failure> {
        // A control plane node tracks a CA rotation in its own PKI directory.
        let own_cas = std::fs::read_to_string(self.facts.dir.join("pki/ca.crt")).unwrap_or_default();
        let trusted = format!("{}\n{own_cas}", self.joined.ca);
        let hashes =
            Vec::from_iter(split_certificates(&trusted).filter_map(|ca| KeyHash::of_certificate(ca).ok()));
        self.facts.is_hash_known = self.request.ca_hash.is_none_or(|hash| hashes.contains(&hash));

        let is_current = self.request.ca_hash.as_ref() == hashes.first() && self.has_certificate_of_ca();
        let is_new = self.joined.has_used(self.request) == Some(false) || self.request.force;
        if self.facts.role == MachineRole::Worker
            && (is_new || !is_current)
            && let Some(discovered) = run_discovery(self.facts, Some(&self.joined), self.request).await
        {
            return self.follow(discovered);
        }

        let Some(requested) = self.request.address.as_deref().map(discover::url).transpose()? else {
            return Ok(());
        };
        match requested == self.joined.server && self.facts.is_hash_known {
            true => self.joined.mark_used(self.request),
            false => self.move_to(&requested, &trusted).await,
        }
        Ok(())
    }

    /// Takes over what the token has verified. The plan decides whether it is saved.
    fn follow(&mut self, DiscoveredCluster { info, identity, .. }: DiscoveredCluster) -> Result<(), Failure> {
        if let (Some(ClusterBinding::Id(own)), Some(other)) =
            (DataDirState::read(&self.facts.dir)?.cluster, &identity)
        {
            self.facts.clusters = Some((own, other.id.clone()));
        }
        if self.facts.clusters.as_ref().is_some_and(|(own, other)| own != other) {
            self.joined.others.clear();
            self.joined.recovery = None;
        }

        self.joined.server = info.server;
        self.joined.ca = info.ca_pem;
        self.joined.mark_used(self.request);
        self.cluster = identity;
        Ok(())
    }

    /// Takes a new address without the token, if a server of this cluster answers there.
    async fn move_to(&mut self, requested: &str, trusted: &str) {
        match self.verify(requested, trusted).await {
            Ok(server) => {
                self.joined.server = server;
                self.joined.mark_used(self.request);
                self.facts.is_hash_known = true;
            }
            Err(error) if self.facts.is_hash_known => {
                tracing::warn!("{}; continuing with {}", reach::explained(&*error), self.joined.server);
            }
            Err(_) => {}
        }
    }

    /// Returns the address that the server publishes.
    async fn verify(&self, requested: &str, trusted: &str) -> Result<String, Failure> {
        let dir = &self.facts.dir;
        let info = discover::fetch_cluster_info_with_ca(requested, trusted).await?;

        // A control plane node uses its own API server, and has no node certificate.
        let mut moved = self.joined.clone();
        moved.server.clone_from(&info.server);
        if let Ok(config) = moved.node_config(dir).await
            && let Ok(client) = reach::client(config)
            && let Err(error) =
                within(TIMEOUT, ClusterCheck::read_only(dir, &moved.node_name).run(&client)).await
            && ClusterMismatch::in_error(&*error).is_some()
        {
            return Err(error);
        }
        Ok(info.server)
    }

    fn has_certificate_of_ca(&self) -> bool {
        let certificate =
            std::fs::read_to_string(discover::config(&self.joined, &self.facts.dir).client_file());
        self.facts.role != MachineRole::Worker
            || certificate.ok().is_none_or(|certificate| is_signed_by(&certificate, &self.joined.ca))
    }

    /// Whether nothing speaks against the input. A cluster that the token has verified is left for the plan to judge,
    /// unless it is known to be another one.
    fn is_known_cluster(&self) -> bool {
        match (&self.facts.discovery, &self.facts.clusters) {
            (_, Some((own, other))) => own == other,
            (DiscoveryOutcome::Verified { .. }, None) => true,
            _ => self.facts.is_hash_known,
        }
    }

    fn finish(self) -> DiscoveredJoinData {
        DiscoveredJoinData { joined: self.joined, cluster: self.cluster, control_plane: None }
    }
}
