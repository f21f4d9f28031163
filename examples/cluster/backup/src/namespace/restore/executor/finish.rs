//! Completes an object that the restore has created.

use std::time::Duration;

use kube::ResourceExt;
use kube::api::{DynamicObject, Patch};
use serde_json::json;

use super::super::kind::Kind;
use super::super::ownership::{is_unfinished, managed_fields, owner_references};
use super::super::source::set_field;
use super::super::status::{awaits_status, needs_status, restored_status};
use super::super::volumes::VolumeState;
use super::{Executor, State, patch_params};
use crate::Result;

/// The number of attempts at a write that conflicts with those of the object's controller.
const ATTEMPTS: usize = 20;
const RETRY_DELAY: Duration = Duration::from_millis(25);

/// A change to a live object.
#[derive(Clone, Copy)]
enum Change {
    Status,
    /// Gives this field of the spec its saved value.
    Unpause(&'static str),
    /// Replaces relaxed limits with the saved ones.
    Limits,
    Owners,
    FieldManagers,
}

impl Executor<'_> {
    pub(super) async fn activate(&self, index: usize) -> Result<()> {
        let saved = &self.source.objects[index];
        if needs_status(saved) {
            self.change(index, Change::Status).await?;
        }
        if self.plan.relaxed.contains(&index) {
            self.change(index, Change::Limits).await?;
        }
        if let Some(field) = saved.kind.pause_field() {
            self.change(index, Change::Unpause(field)).await?;
        }
        Ok(())
    }

    pub(super) async fn finish(&self, index: usize) -> Result<()> {
        let saved = &self.source.objects[index];
        if !saved.object.owner_references().is_empty() {
            self.change(index, Change::Owners).await?;
        }

        // It stays unfinished while it lacks an owner or its data, so that a repeated restore goes on from here.
        let object = &self.plan.objects[&index];
        let lacks_owner = !object.owner_failures.is_empty()
            || self.source.owners(index).any(|owner| self.states.get(&owner) == Some(&State::Failed));
        let volume = object.volume.as_ref();
        let lacks_data = volume
            .is_some_and(|volume| matches!(volume.state, VolumeState::Missing(_) | VolumeState::Leaving));
        if lacks_owner || lacks_data {
            return Ok(());
        }
        self.change(index, Change::FieldManagers).await
    }

    async fn change(&self, index: usize, change: Change) -> Result<()> {
        let mut attempt = 1;
        loop {
            match self.try_change(index, change).await {
                Err(kube::Error::Api(status)) if status.is_conflict() && attempt < ATTEMPTS => attempt += 1,
                // The kind has no status subresource, or the object has been deleted, as a Job is after its TTL.
                Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
                result => return Ok(result?),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_change(&self, index: usize, change: Change) -> kube::Result<()> {
        let saved = &self.source.objects[index];
        let api = self.api(index);
        let name = self.name(index);

        let mut live = api.get(name).await?;
        if !is_unfinished(&live.metadata) {
            return Ok(());
        }

        let version = live.resource_version();
        let patch = match change {
            Change::Status => {
                if self.takes_status(index, &live) {
                    let status = restored_status(saved, &live.metadata, &self.uids);
                    set_field(&mut live.data, "", "status", status);
                    api.replace_status(name, &self.post_params(), &live).await?;
                }
                return Ok(());
            }
            Change::Unpause(field) => {
                json!({"metadata": {"resourceVersion": version}, "spec": {field: saved.at("/spec")[field]}})
            }
            Change::Limits => json!({"metadata": {"resourceVersion": version}, "spec": saved.at("/spec")}),
            Change::Owners => {
                let Some(owners) = owner_references(&saved.object.metadata, &live.metadata, &self.uids)
                else {
                    return Ok(());
                };
                json!({"metadata": {"resourceVersion": version, "ownerReferences": owners}})
            }
            Change::FieldManagers => {
                let entries = managed_fields(&saved.object.metadata, &live.metadata, &self.uids);
                json!({"metadata": {"resourceVersion": version, "managedFields": entries}})
            }
        };
        api.patch(name, &patch_params(), &Patch::Merge(patch)).await.map(drop)
    }

    /// Whether the saved status replaces the live one. An operator's first status of a moment ago does not count.
    fn takes_status(&self, index: usize, live: &DynamicObject) -> bool {
        let kind = self.source.objects[index].kind;
        let is_new = self.states.get(&index) == Some(&State::Created);
        (kind == Kind::Custom && is_new) || awaits_status(kind, live)
    }
}
