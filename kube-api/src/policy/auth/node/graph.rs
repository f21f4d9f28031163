//! Which objects each node has to do with.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::references::{What, of_pod, secrets_of_volume};

/// An object by its names.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Thing {
    pub(super) what: What,
    pub(super) namespace: Box<str>,
    pub(super) name: Box<str>,
}

impl Thing {
    pub(super) fn new(what: What, namespace: &str, name: &str) -> Self {
        Self { what, namespace: namespace.into(), name: name.into() }
    }
}

/// What an object gives to the node that it is on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Given {
    node: Box<str>,
    things: Vec<Thing>,
}

/// A volume, which belongs to the nodes of the pods that use its claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Volume {
    name: Box<str>,
    claim: Thing,
    secrets: Vec<Thing>,
}

/// What is known of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fact {
    Given(Given),
    Volume(Volume),
}

/// Objects by node, kept up to date object by object: there are too many pods to go through them all at every change.
#[derive(Debug, Default)]
pub(super) struct Graph {
    facts: HashMap<Bytes, Fact>,
    /// How often each thing is given to a node.
    nodes: HashMap<Box<str>, HashMap<Thing, usize>>,
}

impl Graph {
    /// Whether a thing has to do with a node.
    pub(super) fn reaches(&self, node: &str, thing: &Thing) -> bool {
        let Some(given) = self.nodes.get(node) else { return false };
        if given.contains_key(thing) {
            return true;
        }
        if !matches!(thing.what, What::Volume | What::Secret) {
            return false;
        }
        self.facts.values().any(|fact| match fact {
            Fact::Volume(volume) => volume.gives(thing) && given.contains_key(&volume.claim),
            Fact::Given(_) => false,
        })
    }

    /// Takes over what is known of an object, if it changed. An object of which nothing is known is forgotten.
    pub(super) fn set(&mut self, key: &Bytes, fact: Option<Fact>) {
        let known = self.facts.get(key);
        if known == fact.as_ref() {
            return;
        }
        if let Some(Fact::Given(old)) = known.cloned() {
            self.count(&old, false);
        }
        if let Some(Fact::Given(new)) = &fact {
            self.count(new, true);
        }
        match fact {
            Some(fact) => self.facts.insert(key.clone(), fact),
            None => self.facts.remove(key),
        };
    }

    /// The keys that begin like this.
    pub(super) fn keys(&self, prefix: &[u8]) -> Vec<Bytes> {
        self.facts.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
    }

    fn count(&mut self, given: &Given, more: bool) {
        let node = self.nodes.entry(given.node.clone()).or_default();
        for thing in &given.things {
            let count = node.entry(thing.clone()).or_default();
            *count = if more { *count + 1 } else { count.saturating_sub(1) };
            if *count == 0 {
                node.remove(thing);
            }
        }
        if node.is_empty() {
            self.nodes.remove(&given.node);
        }
    }
}

impl Volume {
    fn gives(&self, thing: &Thing) -> bool {
        match thing.what {
            What::Volume => self.name == thing.name,
            _ => self.secrets.contains(thing),
        }
    }
}

#[derive(Debug, Deserialize)]
struct Object {
    metadata: Metadata,
    #[serde(default)]
    spec: Value,
    #[serde(default)]
    status: Status,
}

#[derive(Debug, Deserialize)]
struct Metadata {
    name: String,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    annotations: Option<HashMap<String, serde::de::IgnoredAny>>,
}

/// The claims that were made for a pod.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    resource_claim_statuses: Option<Vec<ClaimStatus>>,
    extended_resource_claim_status: Option<ClaimStatus>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClaimStatus {
    resource_claim_name: Option<String>,
}

/// What decides about the fact of an object, as it is written.
#[derive(Debug, Deserialize)]
struct Outline<'o> {
    #[serde(borrow)]
    metadata: Marks<'o>,
    #[serde(borrow, default)]
    spec: Option<&'o RawValue>,
    #[serde(borrow, default)]
    status: Claims<'o>,
}

#[derive(Debug, Deserialize)]
struct Marks<'o> {
    #[serde(borrow, default)]
    annotations: Option<&'o RawValue>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Claims<'o> {
    #[serde(borrow, default)]
    resource_claim_statuses: Option<&'o RawValue>,
    #[serde(borrow, default)]
    extended_resource_claim_status: Option<&'o RawValue>,
}

/// A number that stays as long as the fact of an object does: pods tell much about themselves that changes nothing here, and to decode all
/// of it would cost far more.
pub(super) fn outline(bytes: &[u8], state: &RandomState) -> Option<u64> {
    let Outline { metadata, spec, status } = serde_json::from_slice(bytes).ok()?;
    let claims = [status.resource_claim_statuses, status.extended_resource_claim_status];
    let [first, second] = claims.map(|claims| claims.map(RawValue::get));
    Some(state.hash_one((metadata.annotations.map(RawValue::get), spec.map(RawValue::get), first, second)))
}

/// What an object of one of the followed kinds means for nodes, from its bytes.
pub(super) fn fact(plural: &str, bytes: &[u8]) -> serde_json::Result<Option<Fact>> {
    let object: Object = serde_json::from_slice(bytes)?;
    let field = |key: &str| object.spec.get(key).and_then(Value::as_str).unwrap_or_default();
    let name = object.metadata.name.as_str();
    let given = |what, namespace| {
        let things = vec![Thing::new(what, namespace, name)];
        Given { node: field("nodeName").into(), things }
    };
    let given = match plural {
        "persistentvolumes" => return Ok(volume(&object).map(Fact::Volume)),
        "volumeattachments" => given(What::Attachment, ""),
        "resourceslices" => given(What::Slice, ""),
        "podcertificaterequests" => given(What::Certificate, &object.metadata.namespace),
        _ => {
            let mut given = given(What::Pod, &object.metadata.namespace);
            given.things.extend(object.references());
            given
        }
    };
    Ok((!given.node.is_empty()).then_some(Fact::Given(given)))
}

impl Object {
    /// What a pod refers to. What a node made itself gives it nothing.
    fn references(&self) -> Vec<Thing> {
        let Metadata { name, namespace, annotations } = &self.metadata;
        if annotations.as_ref().is_some_and(|all| all.contains_key("kubernetes.io/config.mirror")) {
            return Vec::new();
        }
        let mut things = Vec::new();
        let mut take = |what, name: &str| things.push(Thing::new(what, namespace, name));
        of_pod(&self.spec, &mut take);
        let volumes = self.spec.get("volumes").and_then(Value::as_array).into_iter().flatten();
        for volume in volumes.filter(|volume| volume.get("ephemeral").is_some_and(Value::is_object)) {
            let volume = volume.get("name").and_then(Value::as_str).unwrap_or_default();
            take(What::Claim, &format!("{name}-{volume}"));
        }
        let made = self.status.resource_claim_statuses.iter().flatten();
        for claim in made.chain(&self.status.extended_resource_claim_status) {
            claim.resource_claim_name.iter().for_each(|name| take(What::ResourceClaim, name));
        }
        things
    }
}

fn volume(object: &Object) -> Option<Volume> {
    let claim = object.spec.get("claimRef")?;
    let text = |key: &str| claim.get(key).and_then(Value::as_str).unwrap_or_default();
    let secrets = secrets_of_volume(&object.spec, text("namespace")).into_iter();
    Some(Volume {
        name: object.metadata.name.as_str().into(),
        claim: Thing::new(What::Claim, text("namespace"), text("name")),
        secrets: secrets.map(|(namespace, name)| Thing::new(What::Secret, &namespace, &name)).collect(),
    })
}
