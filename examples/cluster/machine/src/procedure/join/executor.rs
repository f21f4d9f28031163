//! Applies the steps of joining. Each can be repeated.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::make_private;

use super::plan::Step;
use crate::fence::{self, Epoch};
use crate::ha::{EtcdMembers, Membership, SharedKeys};
use crate::join::{FORMER_JOIN_FILE, Joined, discover};
use crate::maintenance::{state, store};
use crate::{JoinRequest, MachineConfig, settings};

const CREDENTIALS: [&str; 2] = ["kubelet/pki", "kubelet.kubeconfig"];
/// These describe a cluster of the machine's own. Beside its store they stay.
const OWN_CLUSTER: [&str; 5] =
    [state::FILE, crate::version::FILE, settings::CACHE_FILE, FORMER_JOIN_FILE, "ranges.json"];

/// The results of discovery, before any of them is saved.
pub(super) struct Enrollment {
    pub(super) joined: Joined,
    pub(super) control_plane: Option<ControlPlaneEnrollment>,
}

pub(super) struct ControlPlaneEnrollment {
    pub(super) keys: SharedKeys,
    pub(super) membership: Membership,
    pub(super) epochs: Vec<Epoch>,
}

pub(super) struct Executor<'a> {
    pub(super) machine: &'a MachineConfig,
    pub(super) request: &'a JoinRequest,
    pub(super) enrollment: Enrollment,
}

impl Executor<'_> {
    pub(super) async fn apply(&self, step: Step) -> Result<(), Failure> {
        let dir = self.machine.data_dir.as_path();
        match step {
            Step::DiscardKeys => remove(dir, &["pki"]).and_then(|()| Membership::forget(dir)),
            Step::RemoveLeftovers if store::exists(dir) => remove(dir, &CREDENTIALS),
            Step::RemoveLeftovers => remove(dir, &[&CREDENTIALS[..], &OWN_CLUSTER].concat()),
            Step::RequestCertificate => {
                let token = self.request.token.as_ref().ok_or("a certificate needs a token")?;
                discover::request_certificate(&self.enrollment.joined, dir, token).await
            }
            Step::RemoveMember { id, name } => self.remove_member(&id, &name).await,
            Step::WriteMembership => self.control_plane()?.membership.write(dir),
            Step::WriteKeys => self.write_keys(dir),
            Step::Save => self.save(dir),
            // The caller starts the components, and keeps running them.
            Step::StartWorker | Step::StartLearner | Step::StartControlPlane | Step::StartOwnCluster => {
                Ok(())
            }
        }
    }

    fn control_plane(&self) -> Result<&ControlPlaneEnrollment, Failure> {
        Ok(self.enrollment.control_plane.as_ref().ok_or("the cluster's keys were not downloaded")?)
    }

    async fn remove_member(&self, id: &str, name: &str) -> Result<(), Failure> {
        let ControlPlaneEnrollment { keys, membership, .. } = self.control_plane()?;
        let sponsor = membership.sponsor.unwrap_or(membership.address);
        EtcdMembers::with_ca(&keys.etcd_ca(), membership)?.remove(id, sponsor).await?;
        Progress::new().say(&format!("  removed the etcd member {name}, which this machine replaces"));
        Ok(())
    }

    /// The keys come last, since a complete set of them counts as a complete enrollment.
    fn write_keys(&self, dir: &Path) -> Result<(), Failure> {
        let ControlPlaneEnrollment { keys, epochs, .. } = self.control_plane()?;
        make_private(&dir.join("pki"))?;
        fence::add_epochs(dir, epochs.clone())?;
        keys.write(dir)
    }

    fn save(&self, dir: &Path) -> Result<(), Failure> {
        self.machine.maintenance.store(dir)?;
        self.enrollment.joined.write(dir)?;
        // From now on `joined.json` has the name.
        remove(dir, &["node.json"])
    }
}

fn remove(dir: &Path, files: &[&str]) -> Result<(), Failure> {
    files.iter().try_for_each(|file| json_file::remove(&dir.join(file)))
}
