//! Compares the address, token and CA hash that a joined machine is given with its own record.
//!
//! A config file keeps the input of the first join, long after its machine is gone and its CA is replaced. So input
//! counts only while it is new.

use std::time::Duration;

use kube_api_pki::pki::is_signed_by;
use kube_cluster_compose::Failure;
use kube_cluster_programs::reach;

use super::executor::DiscoveredJoinData;
use super::observe::{ca_hashes, run_discovery};
use super::plan::{ClusterIds, DiscoveryOutcome, JoinPlanInput};
use crate::components::bootstrap::discover::{self, DiscoveredCluster};
use crate::components::health::observe::within;
use crate::components::identity::cluster::ClusterIdentity;
use crate::components::identity::{ClusterCheck, ClusterMismatch};
use crate::config::JoinRequest;
use crate::state::history::{ClusterBinding, DataDirState};
use crate::state::joined::{InputStatus, JoinRecord};
use crate::state::role::MachineRole;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the machine's record, updated with a newer address or CA from the request.
pub(super) async fn observe(
    facts: &mut JoinPlanInput,
    joined: JoinRecord,
    request: &JoinRequest,
) -> Result<DiscoveredJoinData, Failure> {
    // With `force`, input counts even if it is unchanged.
    let input = if request.force { InputStatus::New } else { joined.input_status(request) };
    let mut rejoin = Rejoin { facts, joined, request, cluster: None };

    // A worker with a certificate from another CA needs the token again, to request a new one.
    if input == InputStatus::Used && rejoin.has_certificate_of_ca() {
        tracing::debug!("ignoring the address, token and CA hash, which this machine has used before");
        return Ok(rejoin.finish());
    }

    let record = rejoin.joined.clone();
    rejoin.apply_input(input).await?;

    // Input that may be left over from the first join must not keep the machine from starting.
    if input != InputStatus::New && !rejoin.is_known_cluster() {
        tracing::warn!(
            "the address, token and CA hash do not lead to this machine's cluster, and are ignored"
        );
        rejoin.joined = record;
        rejoin.facts.is_hash_known = true;
        rejoin.facts.discovery = DiscoveryOutcome::Skipped;
    }
    Ok(rejoin.finish())
}

/// A joined machine's record and the plan's input, while a request is applied to them.
struct Rejoin<'a> {
    facts: &'a mut JoinPlanInput,
    joined: JoinRecord,
    request: &'a JoinRequest,
    /// The identity of the cluster that discovery has verified, if it has shown one.
    cluster: Option<ClusterIdentity>,
}

impl Rejoin<'_> {
    async fn apply_input(&mut self, input: InputStatus) -> Result<(), Failure> {
        // A control plane node tracks a CA rotation in its own PKI directory, which a worker does not have.
        let own_cas = std::fs::read_to_string(self.facts.dir.join("pki/ca.crt")).unwrap_or_default();
        let trusted = format!("{}\n{own_cas}", self.joined.ca);
        let hashes = ca_hashes(&trusted);
        self.facts.is_hash_known = self.request.ca_hash.is_none_or(|hash| hashes.contains(&hash));

        // Only a worker needs the token again, since a control plane node signs its own certificates.
        let is_current = self.request.ca_hash.as_ref() == hashes.first() && self.has_certificate_of_ca();
        if self.facts.role == MachineRole::Worker && (input == InputStatus::New || !is_current) {
            let discovered = run_discovery(self.facts, Some(&self.joined), self.request).await;
            if let Some(discovered) = discovered {
                return self.follow(discovered);
            }
        }

        let Some(address) = self.request.address.as_deref() else { return Ok(()) };
        let requested = discover::url(address)?;
        if requested == self.joined.server && self.facts.is_hash_known {
            self.joined.mark_used(self.request);
        } else {
            self.move_to(&requested, &trusted).await;
        }
        Ok(())
    }

    /// Takes over the address and the CA that the token has verified. The plan decides whether they are saved.
    fn follow(&mut self, discovered: DiscoveredCluster) -> Result<(), Failure> {
        let binding = DataDirState::read(&self.facts.dir)?.cluster;
        if let Some(ClusterBinding::Id(own)) = binding
            && let Some(identity) = &discovered.identity
        {
            self.facts.clusters = Some(ClusterIds { own, discovered: identity.id.clone() });
        }

        // The other API servers and the recovery epoch belong to the former cluster.
        if self.facts.clusters.as_ref().is_some_and(|ids| !ids.are_equal()) {
            self.joined.others.clear();
            self.joined.recovery = None;
        }

        self.joined.server = discovered.info.server;
        self.joined.ca = discovered.info.ca_pem;
        self.joined.mark_used(self.request);
        self.cluster = discovered.identity;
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
            // The unknown CA hash is reported later, by a refusal or by a warning that the input is ignored.
            Err(error) => tracing::debug!(%error, "failed to verify the requested address"),
        }
    }

    /// Checks that a server of this machine's cluster answers at `requested`, and returns the address that it publishes.
    async fn verify(&self, requested: &str, trusted: &str) -> Result<String, Failure> {
        let dir = &self.facts.dir;
        let info = discover::fetch_cluster_info_with_ca(requested, trusted).await?;
        let mut moved = self.joined.clone();
        moved.server.clone_from(&info.server);

        // A control plane node uses its own API server, and has no node certificate.
        let Ok(config) = moved.node_config(dir).await else { return Ok(info.server) };
        let Ok(client) = reach::client(config) else { return Ok(info.server) };

        // The server has a trusted CA, so only proof that it is in another cluster counts against it.
        let checked = within(TIMEOUT, ClusterCheck::read_only(dir, &moved.node_name).run(&client)).await;
        match checked {
            Err(error) if ClusterMismatch::in_error(&*error).is_some() => Err(error),
            _ => Ok(info.server),
        }
    }

    /// Returns `false` only for a worker whose client certificate is from another CA than the recorded one.
    fn has_certificate_of_ca(&self) -> bool {
        if self.facts.role != MachineRole::Worker {
            return true;
        }

        match std::fs::read_to_string(discover::config(&self.joined, &self.facts.dir).client_file()) {
            Ok(certificate) => is_signed_by(&certificate, &self.joined.ca),
            Err(_) => true,
        }
    }

    /// Whether nothing speaks against the input. A cluster that the token has verified is left for the plan to judge,
    /// unless it is known to be another one.
    fn is_known_cluster(&self) -> bool {
        match &self.facts.clusters {
            Some(ids) => ids.are_equal(),
            None => {
                matches!(self.facts.discovery, DiscoveryOutcome::Verified { .. }) || self.facts.is_hash_known
            }
        }
    }

    fn finish(self) -> DiscoveredJoinData {
        DiscoveredJoinData { joined: self.joined, cluster: self.cluster, control_plane: None }
    }
}
