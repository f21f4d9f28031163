//! The node authorizer's graph of the objects that each node may access.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use kube_api_schema::object::{list, text};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::references::{VertexType, pv_secrets, visit_pod_references};

/// A vertex of the graph: an object's type, namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct NodeGraphVertex {
    pub(super) vertex_type: VertexType,
    pub(super) namespace: Box<str>,
    pub(super) name: Box<str>,
}

impl NodeGraphVertex {
    pub(super) fn new(vertex_type: VertexType, namespace: &str, name: &str) -> Self {
        Self { vertex_type, namespace: namespace.into(), name: name.into() }
    }
}

/// The objects that a node may access because of one object bound to it, such as a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeEdges {
    node: Box<str>,
    vertices: Vec<NodeGraphVertex>,
}

/// A PersistentVolume, which is accessible to the nodes whose pods use its PVC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VolumeEdges {
    name: Box<str>,
    claim: NodeGraphVertex,
    secrets: Vec<NodeGraphVertex>,
}

/// The graph edges that one stored object contributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ObjectEdges {
    Node(NodeEdges),
    Volume(VolumeEdges),
}

/// The objects that each node may access. Updated incrementally, because there are too many pods to rescan on
/// every change.
#[derive(Debug, Default)]
pub(super) struct NodeGraph {
    edges: HashMap<Bytes, ObjectEdges>,
    /// The reference count of each accessible object, by node.
    nodes: HashMap<Box<str>, HashMap<NodeGraphVertex, usize>>,
    /// The PersistentVolumes that name each PVC.
    volumes: HashMap<NodeGraphVertex, Vec<VolumeEdges>>,
}

impl NodeGraph {
    /// Whether the graph has a path from an object to a node.
    pub(super) fn has_path(&self, node: &str, vertex: &NodeGraphVertex) -> bool {
        let Some(accessible) = self.nodes.get(node) else { return false };
        if accessible.contains_key(vertex) {
            return true;
        }

        // Only a PersistentVolume and its Secrets are reached indirectly, through a PVC of the node's pods.
        if !matches!(vertex.vertex_type, VertexType::Pv | VertexType::Secret) {
            return false;
        }
        accessible
            .keys()
            .filter(|claim| claim.vertex_type == VertexType::Pvc)
            .filter_map(|claim| self.volumes.get(claim))
            .flatten()
            .any(|volume| volume.grants(vertex))
    }

    /// Replaces the edges of the object at `key`. `None` removes the object.
    pub(super) fn set(&mut self, key: &Bytes, edges: Option<ObjectEdges>) {
        if self.edges.get(key) == edges.as_ref() {
            return;
        }

        match self.edges.remove(key) {
            Some(ObjectEdges::Node(old)) => self.remove_references(&old),
            Some(ObjectEdges::Volume(old)) => self.remove_volume(&old),
            None => {}
        }

        let Some(edges) = edges else { return };
        match &edges {
            ObjectEdges::Node(new) => self.add_references(new),
            ObjectEdges::Volume(new) => self.volumes.entry(new.claim.clone()).or_default().push(new.clone()),
        }
        self.edges.insert(key.clone(), edges);
    }

    /// Returns the storage keys that start with `prefix`.
    pub(super) fn keys_with_prefix(&self, prefix: &[u8]) -> Vec<Bytes> {
        self.edges.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
    }

    fn remove_volume(&mut self, volume: &VolumeEdges) {
        let Some(volumes) = self.volumes.get_mut(&volume.claim) else { return };
        volumes.retain(|other| other.name != volume.name);
        if volumes.is_empty() {
            self.volumes.remove(&volume.claim);
        }
    }

    fn add_references(&mut self, edges: &NodeEdges) {
        let counts = self.nodes.entry(edges.node.clone()).or_default();
        for vertex in &edges.vertices {
            *counts.entry(vertex.clone()).or_default() += 1;
        }
    }

    fn remove_references(&mut self, edges: &NodeEdges) {
        let Some(counts) = self.nodes.get_mut(&edges.node) else { return };
        for vertex in &edges.vertices {
            let Some(count) = counts.get_mut(vertex) else { continue };
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.remove(vertex);
            }
        }

        if counts.is_empty() {
            self.nodes.remove(&edges.node);
        }
    }
}

impl VolumeEdges {
    fn grants(&self, vertex: &NodeGraphVertex) -> bool {
        match vertex.vertex_type {
            VertexType::Pv => self.name == vertex.name,
            _ => self.secrets.contains(vertex),
        }
    }
}

#[derive(Debug, Deserialize)]
struct GraphObject {
    metadata: GraphObjectMeta,
    #[serde(default)]
    spec: Value,
    #[serde(default)]
    status: PodClaimStatuses,
}

#[derive(Debug, Deserialize)]
struct GraphObjectMeta {
    name: String,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    annotations: Option<HashMap<String, serde::de::IgnoredAny>>,
}

/// The ResourceClaims generated for a pod, from its status.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodClaimStatuses {
    resource_claim_statuses: Option<Vec<PodResourceClaimStatus>>,
    extended_resource_claim_status: Option<PodResourceClaimStatus>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodResourceClaimStatus {
    resource_claim_name: Option<String>,
}

/// The raw JSON fields that determine an object's graph edges.
#[derive(Debug, Deserialize)]
struct RawEdgeFields<'o> {
    #[serde(borrow)]
    metadata: RawObjectAnnotations<'o>,
    #[serde(borrow, default)]
    spec: Option<&'o RawValue>,
    #[serde(borrow, default)]
    status: RawClaimStatuses<'o>,
}

#[derive(Debug, Deserialize)]
struct RawObjectAnnotations<'o> {
    #[serde(borrow, default)]
    annotations: Option<&'o RawValue>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawClaimStatuses<'o> {
    #[serde(borrow, default)]
    resource_claim_statuses: Option<&'o RawValue>,
    #[serde(borrow, default)]
    extended_resource_claim_status: Option<&'o RawValue>,
}

/// Hashes the fields that determine an object's edges. Most pod status updates leave them unchanged, and
/// hashing is far cheaper than decoding.
pub(super) fn fingerprint(bytes: &[u8], state: &RandomState) -> Option<u64> {
    let RawEdgeFields { metadata, spec, status } = serde_json::from_slice(bytes).ok()?;
    let fields =
        [metadata.annotations, spec, status.resource_claim_statuses, status.extended_resource_claim_status];
    Some(state.hash_one(fields.map(|field| field.map(RawValue::get))))
}

/// Decodes the graph edges of a stored object of one of the watched kinds. Returns `None` if it is bound to
/// neither a node nor a PVC.
pub(super) fn decode_edges(plural: &str, bytes: &[u8]) -> serde_json::Result<Option<ObjectEdges>> {
    let object: GraphObject = serde_json::from_slice(bytes)?;
    if plural == "persistentvolumes" {
        return Ok(volume_edges(&object).map(ObjectEdges::Volume));
    }

    let node = text(&object.spec, "/nodeName");
    if node.is_empty() {
        return Ok(None);
    }

    let GraphObjectMeta { name, namespace, .. } = &object.metadata;
    let vertices = match plural {
        "volumeattachments" => vec![NodeGraphVertex::new(VertexType::VolumeAttachment, "", name)],
        "resourceslices" => vec![NodeGraphVertex::new(VertexType::ResourceSlice, "", name)],
        "podcertificaterequests" => {
            vec![NodeGraphVertex::new(VertexType::PodCertificateRequest, namespace, name)]
        }
        _ => {
            let mut vertices = vec![NodeGraphVertex::new(VertexType::Pod, namespace, name)];
            vertices.extend(object.references());
            vertices
        }
    };
    Ok(Some(ObjectEdges::Node(NodeEdges { node: node.into(), vertices })))
}

impl GraphObject {
    /// Returns the objects that a pod references. A mirror pod grants no access, because the node created it.
    fn references(&self) -> Vec<NodeGraphVertex> {
        let GraphObjectMeta { name, namespace, annotations } = &self.metadata;
        if annotations.as_ref().is_some_and(|all| all.contains_key("kubernetes.io/config.mirror")) {
            return Vec::new();
        }

        let mut vertices = Vec::new();
        visit_pod_references(&self.spec, &mut |vertex_type, name| {
            vertices.push(NodeGraphVertex::new(vertex_type, namespace, name));
        });

        // The PVC of a generic ephemeral volume is named after the pod and the volume.
        for volume in list(&self.spec, "/volumes") {
            if volume["ephemeral"].is_object() {
                let claim_name = format!("{name}-{}", text(volume, "/name"));
                vertices.push(NodeGraphVertex::new(VertexType::Pvc, namespace, &claim_name));
            }
        }

        // Only the status has the names of generated ResourceClaims.
        let generated = self.status.resource_claim_statuses.iter().flatten();
        for claim in generated.chain(&self.status.extended_resource_claim_status) {
            if let Some(claim_name) = &claim.resource_claim_name {
                vertices.push(NodeGraphVertex::new(VertexType::ResourceClaim, namespace, claim_name));
            }
        }
        vertices
    }
}

fn volume_edges(object: &GraphObject) -> Option<VolumeEdges> {
    let claim = object.spec.get("claimRef")?;
    let claim_namespace = text(claim, "/namespace");
    let secrets = pv_secrets(&object.spec, claim_namespace)
        .into_iter()
        .map(|(namespace, name)| NodeGraphVertex::new(VertexType::Secret, namespace, name))
        .collect();
    Some(VolumeEdges {
        name: object.metadata.name.as_str().into(),
        claim: NodeGraphVertex::new(VertexType::Pvc, claim_namespace, text(claim, "/name")),
        secrets,
    })
}
