//! Turns the pods, PVCs and workloads that controllers send into admitted ones.
//!
//! Replicas and trials repeat the same requests, so the verdicts are cached. An invalid object does not end the
//! simulation: it is used as it is, with a warning.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use k8s_openapi::api::core::v1::Pod;
use kube_api::User;
use kube_sched::internal::SimulationExt;
use kube_sched::simulation::Objects;
use kube_sched::{PodInfo, Simulation};
use serde_json::Value;

use super::admission::{Admission, Request, service_account};
use super::object;
use super::quotas::ChargeablePod;
use super::refusal::Refusal;

/// A cache is emptied when it has this many verdicts.
const MAX_CACHED_VERDICTS: usize = 4096;
/// The value of a required field that the input leaves out.
const PLACEHOLDER: &str = "unknown";

/// A pod that has passed admission, except for quotas. It has no node, and its name means nothing.
#[derive(Debug)]
pub(super) struct AdmittedPod {
    pub(super) chargeable: ChargeablePod,
    pub(super) info: PodInfo,
}

/// Admits objects, and remembers the verdicts.
#[derive(Debug)]
pub(super) struct Factory {
    objects: Arc<Objects>,
    has_policies: bool,
    admission: Mutex<Admission>,
    pod_verdicts: VerdictCache<Arc<AdmittedPod>>,
    other_verdicts: VerdictCache<Value>,
}

/// Verdicts, by the user and the text of the request.
#[derive(Debug)]
struct VerdictCache<T>(Mutex<HashMap<String, Result<T, Refusal>>>);

impl Factory {
    pub(super) fn new(objects: Arc<Objects>, admission: Admission) -> Self {
        Self {
            objects,
            has_policies: admission.has_policies(),
            admission: Mutex::new(admission),
            pod_verdicts: VerdictCache(Mutex::default()),
            other_verdicts: VerdictCache(Mutex::default()),
        }
    }

    /// Admits a workload or a PVC. An invalid one is returned unchanged, with a warning.
    pub(super) fn admit(
        &self,
        cluster: &mut Simulation,
        mut object: Value,
        user: &User,
    ) -> Result<Value, Refusal> {
        object::remove_server_fields(&mut object);
        let request = Request { object: &object, user, service_account: None };
        let verdict =
            self.other_verdicts.get_or_decide(user, &object.to_string(), || self.send(cluster, request));

        match verdict {
            Err(Refusal::Invalid(message)) => {
                let subject = format!("{} ({message})", object::title(&object));
                cluster.warn("invalid objects are simulated as they are", &subject);
                Ok(object)
            }
            verdict => verdict,
        }
    }

    /// Admits a pod. If the input is too incomplete for that, the pod gets only the scheduler's defaults, with a warning.
    pub(super) fn admit_pod(
        &self,
        cluster: &mut Simulation,
        pod: &Pod,
        user: &User,
    ) -> Result<Arc<AdmittedPod>, Refusal> {
        let normalized = self.normalize(pod.clone());
        let text = kube_ctrl_json::to_string(&normalized).map_err(Refusal::invalid)?;

        self.pod_verdicts.get_or_decide(user, &text, || match self.send_pod(cluster, &normalized, user) {
            Ok(admitted) => parse_pod(cluster, admitted),
            Err(Refusal::Invalid(message)) => {
                let subject = format!("{} ({message})", display_name(pod));
                cluster.warn("invalid or incomplete pods get defaults, but no admission", &subject);
                parse_pod(cluster, object::encode(&normalized))
            }
            Err(rejected) => Err(rejected),
        })
    }

    fn send_pod(&self, cluster: &mut Simulation, pod: &Pod, user: &User) -> Result<Value, Refusal> {
        if let Some(class) = self.unknown_class(pod) {
            return Err(Refusal::Invalid(format!("{class} is missing from the input")));
        }

        let object = object::encode(pod);
        self.send(cluster, Request { object: &object, user, service_account: Some(service_account(pod)) })
    }

    fn send(&self, cluster: &mut Simulation, request: Request<'_>) -> Result<Value, Refusal> {
        // The server has only the labels of a namespace, so it does not know that one is being deleted.
        if let Some(namespace) = self.objects.get("Namespace", "", object::namespace(request.object))
            && object::is_terminating(&namespace)
        {
            let name = object::name(&namespace);
            return Err(Refusal::Rejected(format!("the namespace {name} is being terminated")));
        }

        let mut admission = lock(&self.admission);
        let verdict = admission.admit(&self.objects, request);
        for warning in admission.take_warnings() {
            cluster.warn(warning.cause, &warning.subject);
        }
        verdict
    }

    /// Turns a pod into a request for a new one, which is the same for all replicas of a workload.
    fn normalize(&self, mut pod: Pod) -> Pod {
        remove_server_fields(&mut pod);

        // Only a policy can judge a pod by its name. Otherwise the replicas share one verdict.
        if !self.has_policies && pod.metadata.name.is_some() {
            pod.metadata.name = None;
            pod.metadata.generate_name = Some("pod-".to_owned());
        }
        if let Some(spec) = &mut pod.spec {
            spec.node_name = None;
            // A pod cannot be created with ephemeral containers.
            spec.ephemeral_containers = None;
        }

        fill_required_fields(&mut pod);
        pod
    }

    /// Describes a class of the pod that may exist although the input lacks it.
    fn unknown_class(&self, pod: &Pod) -> Option<String> {
        let spec = pod.spec.as_ref()?;

        // The classes with this prefix are built in.
        if let Some(name) = &spec.priority_class_name
            && !name.starts_with("system-")
            && self.may_be_left_out("PriorityClass", name)
        {
            return Some(format!("the PriorityClass {name}"));
        }
        if let Some(name) = &spec.runtime_class_name
            && self.may_be_left_out("RuntimeClass", name)
        {
            return Some(format!("the RuntimeClass {name}"));
        }
        None
    }

    /// Returns whether the input lacks a class, and has none of the cluster's objects of that kind either.
    fn may_be_left_out(&self, kind: &str, name: &str) -> bool {
        !name.is_empty() && !self.objects.contains(kind, "", name) && !self.objects.has_stored(kind)
    }
}

impl<T: Clone> VerdictCache<T> {
    /// Returns the verdict on a request, and calls `decide` only if there is none yet.
    fn get_or_decide(
        &self,
        user: &User,
        request: &str,
        decide: impl FnOnce() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut verdicts = lock(&self.0);
        if verdicts.len() >= MAX_CACHED_VERDICTS {
            verdicts.clear();
        }
        verdicts.entry(format!("{} {request}", user.name)).or_insert_with(decide).clone()
    }
}

/// Locks a mutex even if it is poisoned.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns `namespace/name`, with the `generateName` if the pod has no name yet.
fn display_name(pod: &Pod) -> String {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = match pod.metadata.name.as_deref() {
        None | Some("") => pod.metadata.generate_name.as_deref().unwrap_or_default(),
        Some(name) => name,
    };
    format!("{namespace}/{name}")
}

/// Does for a decoded pod what [`object::remove_server_fields`] does for JSON.
fn remove_server_fields(pod: &mut Pod) {
    pod.metadata.uid = None;
    pod.metadata.resource_version = None;
    pod.metadata.creation_timestamp = None;
    pod.metadata.deletion_timestamp = None;
    pod.metadata.managed_fields = None;
    pod.status = None;
}

/// Fills in the fields that validation requires, and that hand-written input often leaves out.
fn fill_required_fields(pod: &mut Pod) {
    if let Some(spec) = &mut pod.spec {
        for container in &mut spec.containers {
            if container.image.as_deref().is_none_or(str::is_empty) {
                container.image = Some(PLACEHOLDER.to_owned());
            }
        }
    }

    for owner in pod.metadata.owner_references.iter_mut().flatten() {
        if owner.uid.is_empty() {
            owner.uid = PLACEHOLDER.to_owned();
        }
        if owner.api_version.is_empty() {
            owner.api_version = "v1".to_owned();
        }
    }
}

/// Converts a pod to the forms that quotas and the scheduler need.
fn parse_pod(cluster: &Simulation, mut json: Value) -> Result<Arc<AdmittedPod>, Refusal> {
    object::remove_server_fields(&mut json);
    let pod: Pod = kube_ctrl_json::from_value(&json).map_err(Refusal::invalid)?;
    let chargeable = ChargeablePod::new(&pod, json);

    // The scheduler's own admission gives an invalid pod its defaults, and leaves an admitted one alone.
    let pod = cluster.admission().admit(pod).map_err(Refusal::invalid)?;
    let info = PodInfo::parse(pod).map_err(Refusal::invalid)?;
    Ok(Arc::new(AdmittedPod { chargeable, info }))
}
