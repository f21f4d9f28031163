//! Gathers the facts for joining. It changes nothing.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};
use kube_api::pki::is_signed_by;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::{reach, state_dir};
use kube_node::identity::KeyHash;

use super::executor::{ControlPlaneEnrollment, Enrollment};
use super::plan::{Conflict, ControlPlane, Discovery, Facts, NodeObject};
use crate::ha::{EtcdMembers, Member, Membership, SharedKeys};
use crate::join::discover::{self, Discovered};
use crate::join::{Joined, Records, Role};
use crate::maintenance::keys::{TRUSTED_CAS, each_ca, short};
use crate::maintenance::{s3, store};
use crate::{CertificateKey, JoinRequest, MachineConfig, fence, node_name, settings};

/// The enrollment is missing only where the plan refuses, or starts the machine's own cluster.
pub(super) async fn observe(
    machine: &MachineConfig,
    request: &JoinRequest,
) -> Result<(Facts, Option<Enrollment>), Failure> {
    let (records, mut machine) = (Records::read(&machine.data_dir)?, machine.clone());
    if records.joined.is_none() {
        // A first machine that has left keeps the name to which its volumes are bound.
        node_name::recall(&mut machine);
    }
    let mut facts = local_facts(&machine, &records, request);
    if facts.is_running || matches!(facts.role, Role::First | Role::FirstMember | Role::Leaving) {
        return Ok((facts, None));
    }
    let is_control_plane = matches!(facts.role, Role::Learner | Role::ControlPlane);
    s3::check(&machine.maintenance)?;
    if !is_control_plane && request.certificate_key.is_none() {
        machine.roles.check_worker()?;
    }
    let joined = match records.joined {
        Some(joined) => Some(known_cluster(&mut facts, joined.again(&machine)?, request).await?),
        None => new_cluster(&mut facts, &machine, request).await?,
    };
    let Some(joined) = joined else { return Ok((facts, None)) };
    let mut enrollment = Enrollment { joined, control_plane: None };
    if let Some(key) = request.certificate_key.as_ref().filter(|_| !is_control_plane) {
        match control_plane(&machine, &enrollment.joined, request, key).await {
            Ok((found, conflicts)) => {
                (enrollment.control_plane, facts.control_plane) =
                    (Some(found), ControlPlane::Available(conflicts));
            }
            Err(error) => facts.control_plane = ControlPlane::Failed(reach::explained(&*error)),
        }
    }
    Ok((facts, Some(enrollment)))
}

pub(super) fn local_facts(machine: &MachineConfig, records: &Records, request: &JoinRequest) -> Facts {
    let dir = &machine.data_dir;
    Facts {
        dir: dir.clone(),
        role: records.role,
        was_restored: records.was_restored,
        has_store: store::exists(dir),
        is_running: state_dir::holder(dir).is_some(),
        node: records.joined.as_ref().map_or_else(|| machine.node_name(), |joined| joined.node_name.clone()),
        joined_server: records.joined.as_ref().map(|joined| joined.server.clone()),
        is_hash_known: true,
        discovery: Discovery::Skipped,
        control_plane: ControlPlane::NotRequested,
        force: request.force,
    }
}

async fn new_cluster(
    facts: &mut Facts,
    machine: &MachineConfig,
    request: &JoinRequest,
) -> Result<Option<Joined>, Failure> {
    if request.invitation().is_some() {
        discover::check_name(&facts.node)?;
    }
    let Some(Discovered { info, settings, .. }) = run_discovery(facts, None, request).await else {
        return Ok(None);
    };
    let joined = Joined::new(info, settings, machine);
    discover::check_ranges(&joined, machine)?;
    if request.certificate_key.is_none() {
        settings::check_worker(machine, &joined.settings)?;
    }
    Ok(Some(joined))
}

/// The cluster that the machine has joined, with a newer address or CA if the request has one.
async fn known_cluster(
    facts: &mut Facts,
    mut joined: Joined,
    request: &JoinRequest,
) -> Result<Joined, Failure> {
    // A control plane node follows a rotation in its own PKI directory.
    let own_cas = std::fs::read_to_string(facts.dir.join("pki/ca.crt")).unwrap_or_default();
    let hashes = Vec::from_iter(
        each_ca(&joined.ca).chain(each_ca(&own_cas)).filter_map(|ca| KeyHash::of_certificate(ca).ok()),
    );
    facts.is_hash_known = request.ca_hash.is_none_or(|hash| hashes.contains(&hash));
    let certificate = std::fs::read_to_string(discover::config(&joined, &facts.dir).client_file());
    let is_current = request.ca_hash.as_ref() == hashes.first()
        && certificate.ok().is_none_or(|certificate| is_signed_by(&certificate, &joined.ca));
    if facts.role == Role::Worker
        && !is_current
        && let Some(Discovered { info, .. }) = run_discovery(facts, Some(&joined), request).await
    {
        (joined.server, joined.ca) = (info.server, info.ca_pem);
        return Ok(joined);
    }
    let Some(typed) = request.address.as_deref().map(discover::url).transpose()? else { return Ok(joined) };
    if typed != joined.server || !facts.is_hash_known {
        // A configuration file still has the address and the hash of the first join.
        match discover::with_known_ca(&typed, &format!("{}\n{own_cas}", joined.ca)).await {
            Ok(info) => (joined.server, facts.is_hash_known) = (info.server, true),
            Err(error) if facts.is_hash_known => {
                tracing::warn!("{}; continuing with {}", reach::explained(&*error), joined.server);
            }
            Err(_) => {}
        }
    }
    Ok(joined)
}

async fn run_discovery(
    facts: &mut Facts,
    joined: Option<&Joined>,
    request: &JoinRequest,
) -> Option<Discovered> {
    let found = discover::discover(&request.invitation()?, &facts.node).await;
    facts.discovery = match &found {
        Ok(Discovered { info, settings, node }) => Discovery::Verified {
            server: info.server.clone(),
            node: node.as_ref().map_or(NodeObject::Absent, |node| {
                attribute(
                    node.annotations().get(TRUSTED_CAS).map(String::as_str),
                    joined.map_or("", |joined| &joined.ca),
                )
            }),
            has_other_ranges: joined.is_some_and(|joined| {
                let (before, now) = (joined.settings.ranges(), settings.ranges());
                (before.pods, before.services) != (now.pods, now.services)
            }),
        },
        Err(error) => Discovery::Failed(reach::explained(&**error)),
    };
    found.ok()
}

/// Tells from a Node's annotation whether it is that of the machine which trusts `ca_pem`.
pub(super) fn attribute(trusted_cas: Option<&str>, ca_pem: &str) -> NodeObject {
    let Some(listed) = trusted_cas else { return NodeObject::Unattributed };
    let own = each_ca(ca_pem).filter_map(|ca| KeyHash::of_certificate(ca).ok());
    match own.map(|hash| short(hash.to_string().as_bytes())).any(|own| listed.split(',').any(|ca| ca == own))
    {
        true => NodeObject::Own,
        false => NodeObject::Foreign,
    }
}

async fn control_plane(
    machine: &MachineConfig,
    joined: &Joined,
    request: &JoinRequest,
    key: &CertificateKey,
) -> Result<(ControlPlaneEnrollment, Vec<Conflict>), Failure> {
    let token = request.token.as_ref().ok_or("a certificate key needs a token")?;
    let client = discover::bootstrap_client(&joined.server, &joined.ca, token).await?;
    let (keys, membership) =
        SharedKeys::download(&client, key, &joined.node_name, &joined.apply(machine.clone())).await?;
    let sponsor = membership.sponsor.unwrap_or(membership.address);
    let server = membership.server(sponsor);
    let epochs = fence::fetch_epochs(server.trim_start_matches("https://"), &joined.ca).await;
    let epochs = epochs.map_err(|error| format!("the API server at {server}: {error}"))?;
    let members = EtcdMembers::with_ca(&keys.etcd_ca(), &membership)?.quorum_view(&[sponsor]).await?.members;
    let mut conflicts = Vec::new();
    for member in &members {
        conflicts.extend(conflict(&client, member, &membership).await?);
    }
    Ok((ControlPlaneEnrollment { keys, membership, epochs }, conflicts))
}

/// A member without a name has never run. If it has this machine's address, the machine becomes it.
async fn conflict(client: &Client, member: &Member, own: &Membership) -> Result<Option<Conflict>, Failure> {
    let collides = |address: &IpAddr| *address == own.address || member.name == own.node;
    let Some(address) = member.address().filter(collides).filter(|_| !member.name.is_empty()) else {
        return Ok(None);
    };
    let (id, name) = (member.id.clone(), member.name.clone());
    let has_node = name != own.node && objects::all::<Node>(client).get_metadata_opt(&name).await?.is_some();
    Ok(Some(Conflict { id, name, address, is_listening: member.is_listening().await, has_node }))
}
