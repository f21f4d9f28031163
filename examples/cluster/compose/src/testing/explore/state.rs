//! The objects of a cluster at one revision.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kube::Resource;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::aliases::Aliases;
use super::generated::GeneratedValues;
use super::step_gate::Step;
use crate::Result;
use crate::testing::object::from_json;
use crate::testing::wait::split_object_name;

/// All objects of the cluster at one revision, as [invariants](super::Explorer::invariant) see them. Objects
/// are in their storage version, and have no `resourceVersion`.
#[derive(Debug, Default)]
pub struct State {
    objects: BTreeMap<ObjectKey, Arc<StoredObject>>,
    /// Every change since the operator first started, or `None` before that.
    pub(super) log: Option<Vec<LoggedChange>>,
    /// Maps the UID of each Job that a CronJob has started, and of the Job's dependents, to the CronJob's UID.
    scheduled: BTreeMap<String, String>,
    pub(super) aliases: Aliases,
    /// The resources that have changed since the operator first started.
    pub(super) changed: BTreeSet<String>,
    pub(super) generated: GeneratedValues,
    /// The key and UID of every PVC that has been deleted.
    pub(super) deleted_claims: BTreeSet<(ObjectKey, String)>,
    /// The latest step of the scenario.
    pub(super) step: StepMark,
}

/// The step during which a change happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StepMark {
    pub(super) number: usize,
    pub(super) is_deletion: bool,
}

impl From<&Step> for StepMark {
    fn from(step: &Step) -> Self {
        Self { number: step.number, is_deletion: step.is_deletion }
    }
}

#[derive(Clone, Debug)]
pub(super) struct LoggedChange {
    step: StepMark,
    key: ObjectKey,
    old: Option<Arc<StoredObject>>,
    new: Option<Arc<StoredObject>>,
}

/// The creation, update or deletion of an object.
pub(super) struct Transition<'a> {
    pub(super) step: StepMark,
    pub(super) key: &'a ObjectKey,
    pub(super) old: Option<&'a Value>,
    pub(super) new: Option<&'a Value>,
}

/// An object that is parsed on first use, because most built-in objects are never read.
#[derive(Debug)]
pub(super) struct StoredObject {
    json: Bytes,
    parsed: OnceLock<Value>,
}

impl StoredObject {
    pub(super) fn value(&self) -> &Value {
        self.parsed.get_or_init(|| serde_json::from_slice(&self.json).unwrap_or_default())
    }

    fn decode<K: DeserializeOwned>(&self) -> Result<K> {
        Ok(serde_json::from_str(&String::from_utf8_lossy(&self.json)).map_err(kube::Error::SerdeError)?)
    }
}

impl State {
    /// Returns the objects of a kind, in all namespaces.
    ///
    /// # Errors
    /// Returns an error if an object cannot be deserialized as `K`.
    pub fn list<K: Resource<DynamicType = ()> + DeserializeOwned>(&self) -> Result<Vec<K>> {
        let resource = qualified_resource(&K::group(&()), &K::plural(&()));
        self.stored(&resource).map(|(_, object)| object.decode()).collect()
    }

    /// Returns the object `NAME` (cluster-scoped or in the `default` namespace) or `NAMESPACE/NAME`.
    ///
    /// # Errors
    /// Returns an error if the object cannot be deserialized as `K`.
    pub fn get<K: Resource<DynamicType = ()> + DeserializeOwned>(&self, name: &str) -> Result<Option<K>> {
        let resource = qualified_resource(&K::group(&()), &K::plural(&()));
        let (namespace, name) = split_object_name(name);
        let find = |namespace| self.objects.get(&ObjectKey::new(&resource, namespace, name));
        find(namespace).or_else(|| find("")).map(|object| object.decode()).transpose()
    }

    /// Returns the objects of a resource as JSON. It is named as for kubectl: `pods`, `Secret` or
    /// `databases.example.com`. An exploration fails if the cluster never serves it.
    pub fn objects(&self, resource: &str) -> Vec<&Value> {
        let resolved = self.aliases.get(resource);
        let matching = self
            .objects
            .iter()
            .filter(|(key, _)| is_resource(resource, &key.resource) || resolved.contains(&key.resource));
        matching.map(|(_, object)| object.value()).collect()
    }

    /// Like [`objects`](Self::objects), as a type from any version of kube or k8s-openapi.
    ///
    /// # Errors
    /// Returns an error if an object cannot be deserialized as `K`.
    pub fn list_as<K: DeserializeOwned>(&self, resource: &str) -> Result<Vec<K>> {
        self.objects(resource).into_iter().map(from_json).collect()
    }

    /// Returns a copy for comparisons, which shares the objects.
    pub(super) fn copy(&self) -> Self {
        Self {
            objects: self.objects.clone(),
            log: self.log.clone(),
            scheduled: self.scheduled.clone(),
            aliases: Aliases::default(),
            changed: self.changed.clone(),
            generated: self.generated.clone(),
            deleted_claims: self.deleted_claims.clone(),
            step: self.step,
        }
    }

    fn stored<'a>(
        &'a self,
        resource: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<StoredObject>)> {
        self.objects
            .range(ObjectKey::new(resource, "", "")..)
            .take_while(move |(key, _)| key.resource == resource)
    }

    /// Returns the objects of a qualified resource. The API server's own records, which have no name, are
    /// skipped, and so are scheduled Jobs.
    pub(super) fn entries<'a>(
        &'a self,
        resource: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Value)> {
        let values = self.stored(resource).map(|(key, object)| (key, object.value()));
        values.filter(|(_, object)| object["metadata"]["name"].is_string() && !self.is_scheduled(object))
    }

    /// Whether a CronJob that still exists has started the object. Such objects come and go forever.
    pub(super) fn is_scheduled(&self, object: &Value) -> bool {
        let Some(owner) = self.scheduled.get(uid(object)) else { return false };
        self.stored("cronjobs.batch").any(|(_, cron_job)| uid(cron_job.value()) == owner)
    }

    /// Returns the logged changes to the objects of some resources, in order.
    pub(super) fn transitions(&self, resources: &BTreeSet<&str>) -> Vec<Transition<'_>> {
        let mut transitions = Vec::new();
        for change in self.log.as_deref().unwrap_or_default() {
            if !resources.contains(change.key.resource.as_str()) {
                continue;
            }

            let old = change.old.as_deref().map(StoredObject::value);
            let new = change.new.as_deref().map(StoredObject::value);

            // As in `entries`, the API server's own records and scheduled Jobs are skipped.
            if let Some(object) = new.or(old)
                && object["metadata"]["name"].is_string()
                && !self.scheduled.contains_key(uid(object))
            {
                transitions.push(Transition { step: change.step, key: &change.key, old, new });
            }
        }
        transitions
    }

    pub(super) fn value(&self, key: &ObjectKey) -> Option<&Value> {
        self.objects.get(key).map(|object| object.value())
    }

    /// Adds an object that exists before the operator starts.
    pub(super) fn load(&mut self, key: ObjectKey, json: Bytes) {
        if key.resource == "nodes" {
            self.generated.insert(&key.name, "<node>".to_owned());
        }
        self.objects.insert(key, Arc::new(StoredObject { json, parsed: OnceLock::new() }));
    }

    /// Writes an object, or deletes it if `json` is `None`. Returns its previous value.
    pub(super) fn apply(&mut self, key: &ObjectKey, json: Option<Bytes>) -> Option<Arc<StoredObject>> {
        self.changed.insert(key.resource.clone());
        let old = self.objects.remove(key);
        if let Some(json) = json {
            self.load(key.clone(), json);
        }

        let new = self.objects.get(key).cloned();
        match (&new, &old) {
            (Some(new), _) => self.learn(new.value()),
            (None, Some(old)) if key.resource == CLAIMS => {
                self.deleted_claims.insert((key.clone(), uid(old.value()).to_owned()));
            }
            _ => {}
        }

        // Heartbeats would fill the log.
        if key.resource != LEASES
            && let Some(log) = &mut self.log
        {
            log.push(LoggedChange { step: self.step, key: key.clone(), old: old.clone(), new });
        }
        old
    }

    /// Records an object's generated values, and the CronJob that it descends from.
    fn learn(&mut self, object: &Value) {
        self.generated.learn(object);

        let is_scheduled_job = object["metadata"]["annotations"][SCHEDULED_AT].is_string();
        let cron_job = if is_scheduled_job {
            owner_uids(object).next().map(str::to_owned)
        } else {
            owner_uids(object).find_map(|owner| self.scheduled.get(owner).cloned())
        };
        if let Some(cron_job) = cron_job {
            self.scheduled.insert(uid(object).to_owned(), cron_job);
        }
    }
}

pub(super) fn uid(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}

pub(super) fn owner_uids(object: &Value) -> impl Iterator<Item = &str> {
    let owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.filter_map(|owner| owner["uid"].as_str())
}

const SCHEDULED_AT: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// The resource under which the state of a [`RunContext`](super::RunContext) is compared.
pub(super) const CONTEXT: &str = "context";
pub(super) const LEASES: &str = "leases.coordination.k8s.io";
pub(super) const CLAIMS: &str = "persistentvolumeclaims";

/// The identity of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectKey {
    /// The plural, followed by the API group if there is one: `pods`, `jobs.batch`.
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

impl ObjectKey {
    pub(super) fn new(resource: &str, namespace: &str, name: &str) -> Self {
        Self { resource: resource.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(super) fn store_key(&self) -> String {
        let (plural, group) = self.resource.split_once('.').unwrap_or((&self.resource, "core"));
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        format!("/registry/{group}/{plural}/{}{separator}{}", self.namespace, self.name)
    }

    /// Parses `/registry/GROUP/PLURAL/[NAMESPACE/]NAME`.
    pub(super) fn from_store_key(key: &[u8]) -> Option<Self> {
        let (group, rest) = str::from_utf8(key).ok()?.strip_prefix("/registry/")?.split_once('/')?;
        let (plural, rest) = rest.split_once('/')?;
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        Some(Self::new(
            &qualified_resource(if group == "core" { "" } else { group }, plural),
            namespace,
            name,
        ))
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" | "default" => write!(f, "{}/{}", plural(&self.resource), self.name),
            namespace => write!(f, "{}/{namespace}/{}", plural(&self.resource), self.name),
        }
    }
}

pub(super) fn qualified_resource(group: &str, plural: &str) -> String {
    if group.is_empty() { plural.to_owned() } else { format!("{plural}.{group}") }
}

fn plural(resource: &str) -> &str {
    resource.split_once('.').map_or(resource, |(plural, _)| plural)
}

/// Whether a user's `name`, with or without the API group, denotes the qualified `resource`.
pub(super) fn is_resource(name: &str, resource: &str) -> bool {
    name == resource || name == plural(resource)
}
