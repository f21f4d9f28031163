//! Runs the plan of a workload's controller on pods that the caller describes, without a cluster.
//!
//! The result does not depend on time: backoffs and `minReadySeconds` count as elapsed, and deadlines are ignored.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateTerminated, ContainerStatus, PodCondition, ReplicationController,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube_ctrl_json::from_value;
use serde_json::{Result, Value};

use crate::objects::pods::Pod;
use crate::runner::{Action, Object};
use crate::workloads::workload::{Dependent, dependent};
use crate::workloads::{job, replicaset, statefulset};

/// The timestamp of every pod condition and deletion. It is so long before [`NOW`] that every delay has passed.
const LONG_AGO: Time = Time(Timestamp::UNIX_EPOCH);
/// The time of every reconcile.
const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);
/// The exit code of a process that was killed by SIGTERM.
const SIGTERM_EXIT_CODE: i32 = 143;

/// A workload that controls pods directly.
#[derive(Debug, Clone)]
pub struct Workload(Owner);

#[derive(Debug, Clone)]
enum Owner {
    ReplicaSet(Arc<ReplicaSet>),
    ReplicationController(Arc<ReplicationController>),
    StatefulSet { set: Arc<StatefulSet>, revisions: Vec<Arc<ControllerRevision>> },
    Job(Arc<Job>),
}

/// A pod of a workload.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    /// The pod's name.
    pub name: &'a str,
    /// The metadata with the pod's labels and finalizers.
    pub metadata: &'a ObjectMeta,
    /// The pod's annotations.
    pub annotations: Option<&'a BTreeMap<String, String>>,
    /// The pod's state.
    pub state: MemberState,
}

/// The state of a [`Member`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// The pod has not started.
    Pending,
    /// The pod runs, but is not ready.
    Unready,
    /// The pod is ready.
    Ready,
    /// The pod is being deleted.
    Terminating,
    /// The pod was evicted or preempted, and has ended. Only a Job remembers it.
    Disrupted,
}

/// The next step of a controller.
#[derive(Debug, Clone, Default)]
pub struct Step {
    /// The pods to create, in order, each after its PVCs. The PVCs may exist already.
    pub create: Vec<Dependent>,
    /// The pods to delete.
    pub delete: Vec<Deletion>,
    /// Why a Job, or an index of it, has failed.
    pub failure: Option<String>,
}

/// A pod that a controller deletes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deletion {
    /// The pod with this name.
    Named(String),
    /// One of the surplus pods of a ReplicaSet or ReplicationController, whose pods are only counted.
    Surplus,
}

impl Workload {
    /// Decodes a ReplicaSet, a ReplicationController, a Job, or a StatefulSet with its ControllerRevisions. Returns
    /// `None` for other kinds, and for a Job that another controller manages.
    ///
    /// # Errors
    /// Fails if an object does not decode as its kind.
    pub fn parse(workload: &Value, revisions: &[Value]) -> Result<Option<Self>> {
        let api_version = workload["apiVersion"].as_str().unwrap_or_default();
        let kind = workload["kind"].as_str().unwrap_or_default();

        let owner = match (api_version, kind) {
            ("apps/v1", "ReplicaSet") => Owner::ReplicaSet(Arc::new(from_value(workload)?)),
            ("v1", "ReplicationController") => Owner::ReplicationController(Arc::new(from_value(workload)?)),
            ("apps/v1", "StatefulSet") => Owner::StatefulSet {
                set: Arc::new(from_value(workload)?),
                revisions: revisions
                    .iter()
                    .map(|revision| from_value(revision).map(Arc::new))
                    .collect::<Result<_>>()?,
            },
            ("batch/v1", "Job") => match job::dry_run::without_deadline(from_value(workload)?) {
                Some(job) => Owner::Job(Arc::new(job)),
                None => return Ok(None),
            },
            _ => return Ok(None),
        };
        Ok(Some(Self(owner)))
    }

    /// Returns what the controller of Kubernetes 1.`minor` does next.
    ///
    /// # Errors
    /// Fails if a new object cannot be encoded.
    pub fn reconcile(&self, members: &[Member<'_>], minor: u32) -> Result<Step> {
        let mut step = Step::default();
        let plan = match &self.0 {
            Owner::ReplicaSet(set) => replicaset::dry_run(set, count_active(members), NOW),
            Owner::ReplicationController(set) => replicaset::dry_run(set, count_active(members), NOW),
            Owner::StatefulSet { set, revisions } => {
                let pods = members
                    .iter()
                    .filter(|member| member.state != MemberState::Disrupted)
                    .map(|member| Arc::new(member.to_pod()))
                    .collect();
                statefulset::dry_run(set, pods, revisions.clone(), minor, NOW)
            }
            Owner::Job(job) => {
                let pods = members.iter().map(|member| Arc::new(member.to_job_pod(job))).collect();
                let (plan, failure) = job::dry_run::plan(job, pods, NOW);
                step.failure = failure;
                plan
            }
        };
        step.add(&plan.actions, self.0.service_account())?;

        // These plans were made from a count of the pods, so their deletions have no names.
        if matches!(self.0, Owner::ReplicaSet(_) | Owner::ReplicationController(_)) {
            step.delete.fill(Deletion::Surplus);
        }
        Ok(step)
    }
}

impl Owner {
    /// Returns the ServiceAccount of the workload's controller.
    fn service_account(&self) -> &'static str {
        match self {
            Self::ReplicaSet(_) => "replicaset-controller",
            Self::ReplicationController(_) => "replication-controller",
            Self::StatefulSet { .. } => "statefulset-controller",
            Self::Job(_) => "job-controller",
        }
    }
}

impl Step {
    /// Adds the pods and PVCs that `actions` create, and the pods that they delete.
    fn add(&mut self, actions: &[Action], account: &'static str) -> Result<()> {
        for action in actions {
            match action {
                Action::SlowStart(all) | Action::InOrder(all) | Action::Together(all) => {
                    self.add(all, account)?
                }
                Action::Create(Object::Pod(pod), _) => {
                    self.create.push(dependent(pod.as_ref(), account, "")?)
                }
                Action::Create(Object::PersistentVolumeClaim(claim), _) => {
                    self.create.push(dependent(claim.as_ref(), account, "")?);
                }
                Action::Delete(delete) if delete.target.resource.kind == "Pod" => {
                    self.delete.push(Deletion::Named(delete.target.key.name.clone()));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Member<'_> {
    fn is_deleted(self) -> bool {
        matches!(self.state, MemberState::Terminating | MemberState::Disrupted)
    }

    fn to_pod(self) -> Pod {
        let metadata = ObjectMeta {
            name: Some(self.name.to_owned()),
            uid: Some(self.name.to_owned()),
            annotations: self.annotations.cloned(),
            deletion_timestamp: if self.is_deleted() { Some(LONG_AGO) } else { None },
            ..self.metadata.clone()
        };
        let mut pod = Pod { metadata, ..Pod::default() };

        let (phase, condition) = match self.state {
            MemberState::Pending => ("Pending", None),
            MemberState::Unready | MemberState::Terminating => ("Running", None),
            MemberState::Ready => ("Running", Some("Ready")),
            MemberState::Disrupted => ("Failed", Some("DisruptionTarget")),
        };
        let status = pod.status.get_or_insert_default();
        status.phase = Some(phase.to_owned());
        status.conditions = condition.map(|name| [true_condition(name)].into());
        pod
    }

    fn to_job_pod(self, job: &Job) -> Pod {
        let mut pod = self.to_pod();
        // A terminating pod without the finalizer has been counted.
        if self.state != MemberState::Terminating {
            pod.metadata.finalizers = Some(vec![job::TRACKING_FINALIZER.to_owned()]);
        }

        // A pod failure policy may match on the containers' exit codes.
        if self.state == MemberState::Disrupted {
            let template = job.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
            let containers = template.iter().flat_map(|template| &template.containers);
            let statuses = containers.map(killed_container_status).collect();
            pod.status.get_or_insert_default().container_statuses = Some(statuses);
        }
        pod
    }
}

fn count_active(members: &[Member<'_>]) -> usize {
    members.iter().filter(|member| !member.is_deleted()).count()
}

fn killed_container_status(container: &Container) -> ContainerStatus {
    let terminated =
        ContainerStateTerminated { exit_code: SIGTERM_EXIT_CODE, ..ContainerStateTerminated::default() };
    let state = ContainerState { terminated: Some(terminated), ..ContainerState::default() };
    ContainerStatus { name: container.name.clone(), state: Some(state), ..ContainerStatus::default() }
}

fn true_condition(name: &str) -> PodCondition {
    PodCondition {
        type_: name.to_owned(),
        status: "True".to_owned(),
        last_transition_time: Some(LONG_AGO),
        ..PodCondition::default()
    }
}
