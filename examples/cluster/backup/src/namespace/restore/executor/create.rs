//! Creates an object, and gives a PVC its data.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{DynamicObject, Patch};
use kube::{Api, ResourceExt};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::super::kind::Kind;
use super::super::plan::Action;
use super::super::sanitize::{is_blank_default_account, is_default_account, release_allocation};
use super::super::volumes::{MissingData, VolumePlan, VolumeState};
use super::{Executor, Mode, State, patch_params};
use crate::{ClusterTrash, Error, Result};

const BINDING_TIMEOUT: Duration = Duration::from_secs(30);
const BINDING_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Executor<'_> {
    pub(super) async fn create(&mut self, index: usize) -> Result<()> {
        let object = &self.plan.objects[&index];
        let state = match &object.action {
            Action::Refuse(cause) => return Err(Error::Conflict(cause.clone())),
            Action::Keep => State::Existing,
            Action::Resume => State::Resumed,
            Action::Create => {
                self.check_prerequisites(index)?;
                self.submit(index).await?
            }
        };
        self.states.insert(index, state);

        match &object.volume {
            Some(volume) => self.restore_data(index, volume).await,
            None => Ok(()),
        }
    }

    fn check_prerequisites(&self, index: usize) -> Result<()> {
        for &required in &self.plan.objects[&index].prerequisites {
            if self.states.get(&required) == Some(&State::Failed) {
                let required = self.title(required);
                return Err(Error::Conflict(format!(
                    "held back, so that it does not start without {required}"
                )));
            }
        }
        Ok(())
    }

    async fn submit(&mut self, index: usize) -> Result<State> {
        let kind = self.source.objects[index].kind;
        let is_checkable = match self.mode {
            Mode::Write => true,
            // A pod's admission needs its ServiceAccount, which a dry run does not create.
            Mode::ServerDryRun => kind != Kind::Pod,
            Mode::Predict => kind == Kind::Namespace,
        };
        if !is_checkable {
            return Ok(State::Created);
        }

        let mut manifest = self.plan.objects[&index].manifest.clone();
        if is_default_account(kind, &manifest) && self.api(index).get_opt(self.name(index)).await?.is_some() {
            return self.use_existing(index, manifest).await;
        }

        let mut released = Vec::new();
        let created = loop {
            match self.api(index).create(&self.post_params(), &manifest).await {
                Ok(created) => break created,
                Err(kube::Error::Api(status)) if status.is_already_exists() => {
                    // The namespace that a dry run finds is the one that is still being deleted.
                    if self.mode == Mode::Predict {
                        return Ok(State::Created);
                    }
                    return self.use_existing(index, manifest).await;
                }
                Err(kube::Error::Api(status))
                    if kind == Kind::Service
                        && let Some(allocation) = release_allocation(&mut manifest.data, &status) =>
                {
                    released.push(allocation);
                }
                Err(error) => return Err(error.into()),
            }
        };

        for allocation in released {
            self.note(index, &format!("cannot have its {allocation} back, and gets another"));
        }
        self.record_uid(index, &created);
        Ok(State::Created)
    }

    /// Handles an object that the cluster, or somebody else, has created first.
    async fn use_existing(&mut self, index: usize, mut manifest: DynamicObject) -> Result<State> {
        let kind = self.source.objects[index].kind;
        let api = self.api(index);
        let live = api.get(self.name(index)).await?;
        self.record_uid(index, &live);

        if !is_blank_default_account(kind, &live) || is_blank_default_account(kind, &manifest) {
            return Ok(State::Existing);
        }
        manifest.metadata.resource_version = live.resource_version();
        api.replace(self.name(index), &self.post_params(), &manifest).await?;
        Ok(State::Created)
    }

    fn record_uid(&mut self, index: usize, live: &DynamicObject) {
        if let (Some(old), Some(new)) = (self.source.objects[index].object.uid(), live.uid()) {
            self.uids.insert(old, new);
        }
    }

    async fn restore_data(&mut self, index: usize, plan: &VolumePlan) -> Result<()> {
        let VolumePlan { volume, state } = plan;
        let is_dry_run = self.mode != Mode::Write;

        match state {
            VolumeState::Ready | VolumeState::Wrong(_) => {}
            VolumeState::Trashed(position) => {
                let deleted = &self.trash[*position];
                if is_dry_run {
                    // This fails, as the restore would, if the volume has no record.
                    deleted.claim()?;
                } else {
                    let claim = self.claim_of(index, volume).await?;
                    ClusterTrash::new(self.client.clone()).restore(deleted, &claim, false).await?;
                }
                self.note(
                    index,
                    &format!("gets its data back from the deleted volume {volume} on {}", deleted.node),
                );
            }
            VolumeState::Retained { former_uid } => {
                if !is_dry_run {
                    self.rebind(index, volume, former_uid).await?;
                }
                self.note(index, &format!("is bound to the retained PV {volume} again"));
            }
            VolumeState::Leaving if is_dry_run => {
                self.note(
                    index,
                    &format!("has to wait for its volume {volume}, which is still being deleted"),
                );
            }
            VolumeState::Leaving => self.report_pending(index, volume, &MissingData::Leaving),
            VolumeState::Missing(cause) => self.report_pending(index, volume, cause),
        }

        let has_volume =
            matches!(state, VolumeState::Ready | VolumeState::Trashed(_) | VolumeState::Retained { .. });
        let is_untouched = *state == VolumeState::Ready && self.states.get(&index) == Some(&State::Existing);
        if has_volume && !is_untouched && !is_dry_run {
            self.wait_until_bound(index, volume).await?;
        }
        Ok(())
    }

    /// Waits for the PV controller, whose writes a LimitRange that is restored later may reject.
    async fn wait_until_bound(&mut self, index: usize, volume: &str) -> Result<()> {
        let started = Instant::now();
        loop {
            let status = self.claim_of(index, volume).await?.status.unwrap_or_default();
            if status.phase.as_deref() == Some("Bound") {
                return Ok(());
            }
            if started.elapsed() >= BINDING_TIMEOUT {
                self.report_pending(index, volume, &MissingData::Unbound);
                return Ok(());
            }
            sleep(BINDING_POLL_INTERVAL).await;
        }
    }

    /// Reports a PVC without data. Its workloads are still created, since their pods wait for it.
    fn report_pending(&mut self, index: usize, volume: &str, cause: &MissingData) {
        let title = self.title(index);
        self.report.failures.push(format!("{title}: stays Pending, since its volume {volume} {cause}"));
    }

    async fn rebind(&self, index: usize, volume: &str, former_uid: &str) -> Result<()> {
        let claim = self.claim_of(index, volume).await?;
        let volumes = Api::<PersistentVolume>::all(self.client.clone());

        let live = volumes.get(volume).await?;
        let holder = live.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.as_deref());
        if holder != Some(former_uid) {
            return Err(Error::Conflict(format!(
                "its PV {volume} has just been changed. Repeat the restore"
            )));
        }

        let holder = json!({"namespace": self.target, "name": claim.name_any(), "uid": claim.uid(), "resourceVersion": null});
        let patch =
            json!({"metadata": {"resourceVersion": live.resource_version()}, "spec": {"claimRef": holder}});
        volumes.patch(volume, &patch_params(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    /// Returns the live PVC, unless somebody has meanwhile created one for another volume.
    async fn claim_of(&self, index: usize, volume: &str) -> Result<PersistentVolumeClaim> {
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), self.target);
        let claim = claims.get(self.name(index)).await?;
        if claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) != Some(volume) {
            return Err(Error::Conflict(format!("it exists, and is not for the volume {volume}")));
        }
        Ok(claim)
    }
}
