//! Executes the steps of a join. Each step is idempotent.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::Removal;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::make_private;

use super::ExchangeError;
use super::plan::JoinStep;
use crate::components;
use crate::components::bootstrap::discover;
use crate::components::control_plane::version;
use crate::components::ha::{EtcdMembershipClient, shared_store};
use crate::components::identity::cluster::ClusterIdentity;
use crate::config::{JoinRequest, MachineConfig};
use crate::procedures::report::Reporter;
use crate::resolve::AwaitingSettings;
use crate::state::fence::{self, RecoveryEpoch};
use crate::state::former_join::FORMER_JOIN_FILE;
use crate::state::history::{ClusterBinding, DataDirState};
use crate::state::joined::JoinRecord;
use crate::state::membership::ControlPlaneMembership;
use crate::state::shared_keys::SharedKeys;
use crate::state::{history, settings, store};

/// The files that describe a cluster that this machine created. They are kept if that cluster's store still exists.
const OWN_CLUSTER_FILES: [&str; 5] =
    [history::FILE, version::FILE, settings::CACHE_FILE, FORMER_JOIN_FILE, "ranges.json"];

/// The cluster details and keys obtained through token discovery, before they are saved to the data directory.
pub(super) struct DiscoveredJoinData {
    pub(super) joined: JoinRecord,
    /// The identity of the discovered cluster, if it has shown one.
    pub(super) cluster: Option<ClusterIdentity>,
    pub(super) control_plane: Option<ControlPlaneJoinData>,
}

pub(super) struct ControlPlaneJoinData {
    pub(super) keys: SharedKeys,
    pub(super) membership: ControlPlaneMembership,
    pub(super) epochs: Vec<RecoveryEpoch>,
}

/// A step lacks something that the request or the discovery should have provided.
#[derive(Debug, thiserror::Error)]
enum MissingInput {
    #[error("a certificate needs a token")]
    TokenForCertificate,
    #[error("a certificate key needs a token")]
    TokenForCertificateKey,
    #[error("the cluster's keys were not downloaded")]
    SharedKeys,
}

pub(super) struct JoinExecutor<'a> {
    pub(super) machine: &'a MachineConfig,
    pub(super) request: &'a JoinRequest,
    pub(super) enrollment: DiscoveredJoinData,
}

impl JoinExecutor<'_> {
    pub(super) async fn apply(&self, step: JoinStep, reporter: &Reporter) -> Result<(), Failure> {
        let dir = self.machine.data_dir.as_path();
        match step {
            JoinStep::DiscardKeys => {
                Removal::below(dir, &["pki"]).run()?;
                ControlPlaneMembership::forget(dir)
            }
            JoinStep::RemoveLeftovers => remove_leftovers(dir),
            JoinStep::RequestCertificate => {
                let token = self.request.token.as_ref().ok_or(MissingInput::TokenForCertificate)?;
                let requested = discover::request_certificate(&self.enrollment.joined, dir, token).await;
                requested.map_err(|cause| ErrorKind::of(&*cause).because(ExchangeError(cause)))
            }
            JoinStep::RecordCluster => {
                let binding =
                    self.enrollment.cluster.as_ref().map_or(ClusterBinding::Any, ClusterIdentity::binding);
                DataDirState::update(dir, |state| state.cluster = Some(binding))
            }
            JoinStep::RemoveMember { id, name } => self.remove_member(&id, &name, reporter).await,
            JoinStep::VerifyStore => self.verify_store().await,
            JoinStep::WriteMembership => self.control_plane()?.membership.write(dir),
            JoinStep::WriteKeys => self.write_keys(dir),
            JoinStep::Save => self.save(dir),
            // The caller starts and runs the components.
            JoinStep::StartWorker
            | JoinStep::StartLearner
            | JoinStep::StartControlPlane
            | JoinStep::StartOwnCluster => Ok(()),
        }
    }

    fn control_plane(&self) -> Result<&ControlPlaneJoinData, MissingInput> {
        self.enrollment.control_plane.as_ref().ok_or(MissingInput::SharedKeys)
    }

    /// This is a step and not an observation, because a custom store may write to the data directory as it opens.
    async fn verify_store(&self) -> Result<(), Failure> {
        let joined = &self.enrollment.joined;
        let token = self.request.token.as_ref().ok_or(MissingInput::TokenForCertificateKey)?;
        let client = discover::bootstrap_client(&joined.server, &joined.ca, token).await?;

        let pending =
            AwaitingSettings::joined(self.machine.clone(), joined, &self.control_plane()?.membership)?;
        let opened = components::store::open(&pending.store(), &mut Progress::logged()).await?;
        shared_store::prove_same(&*opened.wrapped, &client).await
    }

    async fn remove_member(&self, id: &str, name: &str, reporter: &Reporter) -> Result<(), Failure> {
        let ControlPlaneJoinData { keys, membership, .. } = self.control_plane()?;
        let sponsor = membership.sponsor.unwrap_or(membership.address);
        EtcdMembershipClient::with_ca(&keys.etcd_ca(), membership)?.remove(id, sponsor).await?;
        reporter.say(&format!("  removed the etcd member {name}, which this machine replaces"));
        Ok(())
    }

    /// Writes the recovery epochs (fencing timestamps), and then the shared CA and service account keys. The
    /// keys come last, because their presence marks a control plane join as complete.
    fn write_keys(&self, dir: &Path) -> Result<(), Failure> {
        let ControlPlaneJoinData { keys, membership, epochs } = self.control_plane()?;
        make_private(&dir.join("pki"))?;
        fence::add_epochs(dir, epochs.clone())?;
        keys.write(dir, membership)
    }

    fn save(&self, dir: &Path) -> Result<(), Failure> {
        self.machine.maintenance.store(dir)?;
        self.enrollment.joined.write(dir)?;
        // `joined.json` holds the node name from here on.
        remove(dir, &["node.json"])
    }
}

fn remove_leftovers(dir: &Path) -> Result<(), Failure> {
    Removal::below(dir, &["kubelet/pki"]).run()?;
    remove(dir, &["kubelet.kubeconfig"])?;
    if !store::exists(dir) {
        remove(dir, &OWN_CLUSTER_FILES)?;
    }
    Ok(())
}

fn remove(dir: &Path, files: &[&str]) -> Result<(), Failure> {
    for file in files {
        json_file::remove(&dir.join(file))?;
    }
    Ok(())
}
