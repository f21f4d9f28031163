//! Turns the pods and PVCs that controllers send into admitted ones.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use k8s_openapi::api::core::v1::Pod;
use kube_api::User;
use kube_sched::internal::SimulationExt;
use kube_sched::simulation::Objects;
use kube_sched::{PodInfo, Simulation};
use serde_json::Value;

use super::admission::{Admission, Refusal};
use super::object::{items, name, namespace, remove, remove_server_fields, text, title};

const MAX_CACHED_VERDICTS: usize = 4096;
/// The kinds of classes, and the fields by which a pod names them.
const POD_CLASSES: [(&str, &str); 2] =
    [("PriorityClass", "priorityClassName"), ("RuntimeClass", "runtimeClassName")];

/// A pod that has passed admission, except for quotas. It has no node, and its name means nothing.
#[derive(Debug)]
pub(super) struct AdmittedPod {
    pub(super) object: Value,
    pub(super) info: PodInfo,
}

/// Admits objects, and remembers the verdicts.
#[derive(Debug)]
pub(super) struct Factory {
    objects: Arc<Objects>,
    admission: Mutex<Admission>,
    pods: Cache<Arc<AdmittedPod>>,
    others: Cache<Value>,
}

/// Verdicts, by the user and the text of the request. Replicas and trials repeat the same requests.
#[derive(Debug)]
struct Cache<T>(Mutex<HashMap<String, Result<T, Refusal>>>);

impl<T: Clone> Cache<T> {
    fn get_or(
        &self,
        user: &User,
        request: &Value,
        decide: impl FnOnce() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut verdicts = lock(&self.0);
        if verdicts.len() >= MAX_CACHED_VERDICTS {
            verdicts.clear();
        }
        verdicts.entry(format!("{} {request}", user.name)).or_insert_with(decide).clone()
    }
}

impl Factory {
    pub(super) fn new(objects: Arc<Objects>, admission: Admission) -> Self {
        Self {
            objects,
            admission: Mutex::new(admission),
            pods: Cache(Mutex::default()),
            others: Cache(Mutex::default()),
        }
    }

    /// Admits a workload or a PVC. An invalid one is returned unchanged, with a warning.
    pub(super) fn admit(
        &self,
        cluster: &mut Simulation,
        mut object: Value,
        user: &User,
    ) -> Result<Value, String> {
        remove_server_fields(&mut object);
        match self.others.get_or(user, &object, || self.send(cluster, &object, user)) {
            Ok(admitted) => Ok(admitted),
            Err(Refusal::Rejected(message)) => Err(message),
            Err(Refusal::Invalid(message)) => {
                cluster.warn(
                    "invalid objects are simulated as they are",
                    &format!("{} ({message})", title(&object)),
                );
                Ok(object)
            }
        }
    }

    /// Admits a pod. If the input is too incomplete for that, the pod gets only the scheduler's defaults, with a warning.
    pub(super) fn admit_pod(
        &self,
        cluster: &mut Simulation,
        pod: &Value,
        user: &User,
    ) -> Result<Arc<AdmittedPod>, Refusal> {
        let request = self.request(pod);
        self.pods.get_or(user, &request, || {
            let verdict = match self.unknown_class(&request) {
                Some(class) => Err(Refusal::Invalid(format!("{class} is missing from the input"))),
                None => self.send(cluster, &request, user),
            };
            let Err(Refusal::Invalid(message)) = verdict else { return parse(cluster, verdict?) };

            let prefix = Some(name(pod)).filter(|name| !name.is_empty());
            let prefix = prefix.unwrap_or_else(|| text(&pod["metadata"]["generateName"]));
            let subject = format!("{}/{prefix} ({message})", namespace(pod));
            cluster.warn("invalid or incomplete pods get defaults, but no admission", &subject);
            parse(cluster, request.clone())
        })
    }

    fn send(&self, cluster: &mut Simulation, object: &Value, user: &User) -> Result<Value, Refusal> {
        let scope = self.objects.get("Namespace", "", namespace(object)).unwrap_or_default();
        if scope["metadata"]["deletionTimestamp"].is_string() {
            return Err(Refusal::Rejected(format!("the namespace {} is being terminated", name(&scope))));
        }

        let mut admission = lock(&self.admission);
        let verdict = admission.admit(&self.objects, object, user);
        for (cause, subject) in admission.take_warnings() {
            cluster.warn(cause, &subject);
        }
        verdict
    }

    /// Returns a pod without what tells replicas apart, and with what hand-written input often leaves out.
    fn request(&self, pod: &Value) -> Value {
        let mut pod = pod.clone();
        remove_server_fields(&mut pod);
        remove(&mut pod, "/spec", "nodeName");
        remove(&mut pod, "/spec", "ephemeralContainers");
        if !lock(&self.admission).has_policies() && remove(&mut pod, "/metadata", "name").is_some() {
            pod["metadata"]["generateName"] = "pod-".into();
        }

        fill(&mut pod, "/spec/containers", "image", "unknown");
        fill(&mut pod, "/metadata/ownerReferences", "uid", "unknown");
        fill(&mut pod, "/metadata/ownerReferences", "apiVersion", "v1");
        pod
    }

    /// Returns a class of the pod that may exist although the input lacks it, since the input has none of its kind.
    fn unknown_class(&self, pod: &Value) -> Option<String> {
        POD_CLASSES.iter().find_map(|(kind, field)| {
            let class = text(&pod["spec"][field]);
            let is_built_in = *kind == "PriorityClass" && class.starts_with("system-");
            let is_known =
                is_built_in || self.objects.contains(kind, "", class) || self.objects.has_stored(kind);
            (!class.is_empty() && !is_known).then(|| format!("the {kind} {class}"))
        })
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether a pod makes other controllers create claims.
pub(super) fn has_generated_claims(pod: &Value) -> bool {
    items(&pod["spec"]["volumes"]).iter().any(|volume| volume["ephemeral"].is_object())
        || items(&pod["spec"]["resourceClaims"])
            .iter()
            .any(|claim| claim["resourceClaimTemplateName"].is_string())
}

/// Sets a field in each item of a list that lacks it.
fn fill(object: &mut Value, list: &str, field: &str, value: &str) {
    let list = object.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
    for item in list.filter(|item| item.is_object() && text(&item[field]).is_empty()) {
        item[field] = value.into();
    }
}

/// The scheduler's own admission leaves a pod alone that a server has admitted.
fn parse(cluster: &Simulation, mut object: Value) -> Result<Arc<AdmittedPod>, Refusal> {
    let invalid = |error: &dyn std::error::Error| Refusal::Invalid(error.to_string());
    remove_server_fields(&mut object);

    let pod: Pod = serde_json::from_str(&object.to_string()).map_err(|error| invalid(&error))?;
    let info = cluster.admission().admit(pod).and_then(PodInfo::parse).map_err(|error| invalid(&error))?;
    Ok(Arc::new(AdmittedPod { object, info }))
}
