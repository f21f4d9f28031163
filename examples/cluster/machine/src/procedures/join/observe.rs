//! Reads the machine and cluster state that is needed to plan a join, without changing anything.

use std::net::SocketAddr;

use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::etcd::EtcdConnector;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::{reach, state_dir};
use kube_node::internal::KeyHash;

use super::executor::{ControlPlaneJoinData, DiscoveredJoinData};
use super::plan::{
    ConflictingEtcdMember, ControlPlaneJoinOutcome, DiscoveryOutcome, ExistingNodeOwnership, JoinPlanInput,
};
use super::rejoin;
use crate::components::bootstrap::discover::{self, DiscoveredCluster};
use crate::components::bootstrap::epochs;
use crate::components::ha::{EtcdMember, EtcdMembershipClient, check_static_pod_runtime};
use crate::components::maintenance::s3;
use crate::config::store_spec::StoreSpec;
use crate::config::{CertificateKey, JoinRequest, MachineConfig, StoreChoice, nat};
use crate::host::addresses;
use crate::host::local_node::LocalNode;
use crate::resolve::{AwaitingSettings, ranges, settings};
use crate::state::joined::JoinRecord;
use crate::state::keys::{TRUSTED_CAS, short_hash, split_certificates};
use crate::state::membership::ControlPlaneMembership;
use crate::state::role::{MachineRole, PersistedJoinState};
use crate::state::shared_keys::SharedKeys;
use crate::state::shared_store::SharedStore;
use crate::state::{node_name, store};

/// Returns the input for planning the join, and the cluster details to save. The details are `None` only if
/// the plan will refuse the join or start the cluster that this machine created.
pub(super) async fn observe(
    machine: &MachineConfig,
    request: &JoinRequest,
) -> Result<(JoinPlanInput, Option<DiscoveredJoinData>), Failure> {
    let records = PersistedJoinState::read(&machine.data_dir)?;
    let mut machine = machine.clone();
    if records.joined.is_none() {
        // A machine that created a cluster and later left it keeps its node name, because its volumes are
        // bound to that name.
        machine = node_name::apply(machine);
    }

    let mut facts = local_facts(&machine, &records, request);
    if facts.is_running
        || matches!(facts.role, MachineRole::First | MachineRole::FirstMember | MachineRole::Leaving)
    {
        return Ok((facts, None));
    }

    let is_control_plane = matches!(facts.role, MachineRole::Learner | MachineRole::ControlPlane);
    let is_worker = !is_control_plane && request.certificate_key.is_none();
    s3::check(&machine.maintenance).with_kind(ErrorKind::InvalidConfig)?;
    if is_worker {
        machine.roles.check_worker()?;
    }

    let enrollment = match records.joined {
        Some(joined) => Some(rejoin::observe(&mut facts, joined.updated_from(&machine)?, request).await?),
        None => observe_new_cluster(&mut facts, &machine, request).await?,
    };
    let Some(mut enrollment) = enrollment else { return Ok((facts, None)) };

    nat::check_tunnel(enrollment.joined.node(), &enrollment.joined.node_name, is_worker)
        .with_kind(ErrorKind::InvalidConfig)?;

    // A control plane node has the cluster's keys already, although its config file may still have the certificate key.
    if !is_control_plane && let Some(key) = &request.certificate_key {
        match observe_control_plane(&machine, &enrollment.joined, request, key).await {
            Ok((found, outcome)) => {
                enrollment.control_plane = Some(found);
                facts.control_plane = outcome;
            }
            Err(error) => {
                facts.control_plane =
                    ControlPlaneJoinOutcome::Failed(ErrorKind::of(&*error), reach::explained(&*error))
            }
        }
    }

    Ok((facts, Some(enrollment)))
}

/// Returns the facts that the data directory gives, with defaults for those that need the cluster.
pub(super) fn local_facts(
    machine: &MachineConfig,
    records: &PersistedJoinState,
    request: &JoinRequest,
) -> JoinPlanInput {
    let dir = &machine.data_dir;
    JoinPlanInput {
        dir: dir.clone(),
        role: records.role,
        was_restored: records.was_restored,
        has_store: store::exists(dir),
        is_running: state_dir::holder(dir).is_some(),
        node: records.joined.as_ref().map_or_else(|| machine.node_name(), |joined| joined.node_name.clone()),
        joined_server: records.joined.as_ref().map(|joined| joined.server.clone()),
        is_hash_known: true,
        clusters: None,
        discovery: DiscoveryOutcome::Skipped,
        control_plane: ControlPlaneJoinOutcome::NotRequested,
        force: request.force,
    }
}

async fn observe_new_cluster(
    facts: &mut JoinPlanInput,
    machine: &MachineConfig,
    request: &JoinRequest,
) -> Result<Option<DiscoveredJoinData>, Failure> {
    // No certificate is issued for a name that the API server would reject.
    if request.discovery_params().is_some() {
        machine
            .check_node_name(&facts.node)
            .map_err(|cause| format!("{cause}: set --node-name"))
            .with_kind(ErrorKind::InvalidConfig)?;
    }
    let Some(DiscoveredCluster { info, settings, identity, .. }) = run_discovery(facts, None, request).await
    else {
        return Ok(None);
    };

    let mut joined = JoinRecord::new(info, settings, machine);
    joined.mark_used(request);

    check_ranges(&joined, machine)?;
    if request.certificate_key.is_none() {
        settings::check_worker(machine, &joined.settings).with_kind(ErrorKind::InvalidConfig)?;
    }
    Ok(Some(DiscoveredJoinData { joined, cluster: identity, control_plane: None }))
}

/// Runs token discovery if the request has the input for it, and records the outcome in `facts`. A failure is no
/// error here, because the plan lets a joined machine start without it.
pub(super) async fn run_discovery(
    facts: &mut JoinPlanInput,
    joined: Option<&JoinRecord>,
    request: &JoinRequest,
) -> Option<DiscoveredCluster> {
    let params = request.discovery_params()?;
    match discover::discover(&params, &facts.node).await {
        Ok(cluster) => {
            facts.discovery = compare_with_record(&cluster, joined);
            Some(cluster)
        }
        Err(error) => {
            facts.discovery = DiscoveryOutcome::Failed(ErrorKind::of(&*error), reach::explained(&*error));
            None
        }
    }
}

/// Compares a verified cluster with the one that the machine has joined, if any.
fn compare_with_record(cluster: &DiscoveredCluster, joined: Option<&JoinRecord>) -> DiscoveryOutcome {
    let own_ca = joined.map_or("", |joined| &joined.ca);
    let node = match &cluster.node {
        Some(node) => classify_node(node.annotations().get(TRUSTED_CAS).map(String::as_str), own_ca),
        None => ExistingNodeOwnership::Absent,
    };

    let has_other_ranges = joined.is_some_and(|joined| {
        let before = joined.settings.ranges();
        let now = cluster.settings.ranges();
        before.pods != now.pods || before.services != now.services
    });
    DiscoveryOutcome::Verified { server: cluster.info.server.clone(), node, has_other_ranges }
}

/// Uses a Node's trusted CAs annotation to decide whether the Node belongs to the machine that trusts `ca_pem`.
pub(super) fn classify_node(trusted_cas: Option<&str>, ca_pem: &str) -> ExistingNodeOwnership {
    let Some(listed) = trusted_cas else { return ExistingNodeOwnership::Unattributed };

    for hash in ca_hashes(ca_pem) {
        let own = short_hash(hash.to_string().as_bytes());
        if listed.split(',').any(|ca| ca == own) {
            return ExistingNodeOwnership::Own;
        }
    }
    ExistingNodeOwnership::Foreign
}

/// Returns the hashes of the well-formed certificates in a PEM bundle, in order.
pub(super) fn ca_hashes(pem: &str) -> Vec<KeyHash> {
    split_certificates(pem).filter_map(|ca| KeyHash::of_certificate(ca).ok()).collect()
}

/// Downloads the cluster's keys and recovery epochs, and looks for etcd members that are in this machine's way.
async fn observe_control_plane(
    machine: &MachineConfig,
    joined: &JoinRecord,
    request: &JoinRequest,
    key: &CertificateKey,
) -> Result<(ControlPlaneJoinData, ControlPlaneJoinOutcome), Failure> {
    let token = request
        .token
        .as_ref()
        .ok_or("a certificate key needs a token")
        .with_kind(ErrorKind::InvalidConfig)?;
    let client = discover::bootstrap_client(&joined.server, &joined.ca, token).await?;

    let node = LocalNode::detect(&joined.apply(machine.clone()));
    let (keys, mut membership) = SharedKeys::download(&client, key, &node).await?;
    let store = AwaitingSettings::joined(machine.clone(), joined, &membership)?.store();

    let sponsor = membership.sponsor.unwrap_or(membership.address);
    let server = membership.server(sponsor);
    let epochs = epochs::fetch_epochs(server.trim_start_matches("https://"), &joined.ca).await;
    let epochs = epochs
        .map_err(|error| format!("the API server at {server}: {error}"))
        .with_kind(ErrorKind::Unreachable)?;

    if let Some(shared) = &mut membership.shared_store {
        check_etcd_files(&store)?;
        shared.etcd = SharedStore::new(&store).and_then(|own| own.etcd);
        return Ok((ControlPlaneJoinData { keys, membership, epochs }, ControlPlaneJoinOutcome::SharedStore));
    }

    check_static_pod_runtime(&node).await?;
    let members =
        EtcdMembershipClient::with_ca(&keys.etcd_ca(), &membership)?.quorum_view(&[sponsor]).await?.members;
    let mut conflicts = Vec::new();
    for member in &members {
        if let Some(conflict) = find_conflict(&client, member, &membership).await? {
            conflicts.push(conflict);
        }
    }
    Ok((ControlPlaneJoinData { keys, membership, epochs }, ControlPlaneJoinOutcome::Available(conflicts)))
}

/// Checks that this machine has the credentials for an external etcd.
fn check_etcd_files(store: &StoreSpec) -> Result<(), Failure> {
    let StoreChoice::Etcd(urls) = &store.kind else { return Ok(()) };
    EtcdConnector::new(store.etcd.clone(), None).check(urls).map_err(|error| {
        let remedy = "name this machine's files with --etcd-cafile, --etcd-certfile and --etcd-keyfile";
        ErrorKind::InvalidConfig.because(format!("{error}: {remedy}"))
    })
}

/// Returns the conflict if an etcd member has this machine's name or address.
async fn find_conflict(
    client: &Client,
    member: &EtcdMember,
    own: &ControlPlaneMembership,
) -> Result<Option<ConflictingEtcdMember>, Failure> {
    // An unnamed member has never run. If it has this machine's address, the machine takes it over.
    if member.name.is_empty() {
        return Ok(None);
    }
    let Some(address) = member.address() else { return Ok(None) };
    if address != own.address && member.name != own.node {
        return Ok(None);
    }

    let name = member.name.clone();
    let has_node = name != own.node && objects::all::<Node>(client).get_metadata_opt(&name).await?.is_some();
    let is_listening = member.is_listening().await;
    Ok(Some(ConflictingEtcdMember { id: member.id.clone(), name, address, is_listening, has_node }))
}

/// Rejects a cluster whose CIDRs overlap this machine's networks.
fn check_ranges(joined: &JoinRecord, machine: &MachineConfig) -> Result<(), Failure> {
    let config = joined.apply(machine.clone());
    let host = addresses::host_networks(&config.cidrs(), config.settings().pod_network)?;
    // A server that is given by its name has no IP to compare with the routes' gateways.
    let server = joined.server.strip_prefix("https://").and_then(|server| server.parse::<SocketAddr>().ok());

    ranges::refuse_overlap(config.cidrs().primary(), &host, server.map(|server| server.ip()))
        .with_kind(ErrorKind::InvalidConfig)?;
    ranges::refuse_second_overlap(&config)
}
