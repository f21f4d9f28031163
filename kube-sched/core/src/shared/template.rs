//! Pod templates: the data that the pods of one workload share.
//!
//! Typed objects are large: a pod with one container and its ServiceAccount token volume takes about 12 KiB.
//! The pods of one workload differ in only a few hundred bytes, so storing the rest once makes memory grow
//! with the number of workloads.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::names::normalized_image;
use super::sweep::InternerGcThreshold;
use crate::defaults::containers_mut;
use crate::host_port::HostPort;
use crate::terms::PodTerms;

type Annotations = BTreeMap<String, String>;

/// The part of a pod that equivalent pods share, with the scheduling inputs derived from it, computed once.
///
/// The template excludes the per-pod fields: name, UID, resourceVersion, generation, timestamps, annotations,
/// node and status. It also omits `managedFields` and the ServiceAccount token volume, which admission names
/// at random; the scheduler needs neither.
#[derive(Clone, PartialEq)]
pub struct PodTemplate {
    /// The shared metadata: namespace, labels, ownerReferences and finalizers.
    pub metadata: ObjectMeta,
    /// The pod's spec, without the per-pod fields.
    pub spec: Option<PodSpec>,
    /// The host ports that the pod requests.
    pub(crate) host_ports: Vec<HostPort>,
    /// The images of the pod's containers and image volumes, with `:latest` added where there is no tag.
    pub images: Vec<Arc<str>>,
    /// The pod's affinity terms and topology spread constraints, if any.
    pub(crate) terms: Option<PodTerms>,
}

impl fmt::Debug for PodTemplate {
    /// Prints only the namespace and labels, because the full template can be very long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectMeta { namespace, labels, .. } = &self.metadata;
        f.debug_struct("PodTemplate")
            .field("namespace", namespace)
            .field("labels", labels)
            .finish_non_exhaustive()
    }
}

impl PodTemplate {
    /// Builds a template from a pod whose per-pod fields have been removed.
    fn new(common: Pod) -> Self {
        let spec = common.spec.as_ref();
        let host_ports = spec.map(host_ports).unwrap_or_default();
        let images = spec.map(images).unwrap_or_default();
        let terms = PodTerms::parse(&common);
        let Pod { metadata, mut spec, .. } = common;
        if let Some(spec) = &mut spec {
            shrink_spec(spec);
        }
        Self { metadata, spec, host_ports, images, terms }
    }

    fn matches_pod(&self, common: &Pod) -> bool {
        self.metadata == common.metadata && self.spec == common.spec
    }
}

/// Interns pod templates, so that identical pods share one.
///
/// The interner holds only weak references. Templates are looked up by a hash of a few fields, and only the
/// latest template is kept for each hash, which bounds the size.
#[derive(Debug, Default)]
pub(crate) struct TemplateInterner {
    entries: HashMap<u64, InternedTemplate>,
    sweep: InternerGcThreshold,
}

#[derive(Debug)]
struct InternedTemplate {
    template: Weak<PodTemplate>,
    /// The annotations of the latest pod with this template. They are interned separately, because some CNI
    /// plugins write pod IPs into them.
    annotations: Option<Weak<Annotations>>,
}

impl TemplateInterner {
    /// Returns the shared template and annotations for a pod whose per-pod fields have been removed.
    pub(crate) fn intern(
        &mut self,
        common: Pod,
        annotations: Option<Annotations>,
    ) -> (Arc<PodTemplate>, Option<Arc<Annotations>>) {
        let key = workload_hash(&common);
        let entry = self.entries.get(&key);
        let template = match entry.and_then(|entry| entry.template.upgrade()) {
            Some(known) if known.matches_pod(&common) => known,
            _ => Arc::new(PodTemplate::new(common)),
        };
        let known_annotations = entry.and_then(|entry| entry.annotations.as_ref()?.upgrade());
        let annotations = annotations.map(|annotations| match known_annotations {
            Some(known) if *known == annotations => known,
            _ => Arc::new(annotations),
        });

        if self.sweep.is_due(self.entries.len()) {
            self.entries.retain(|_, entry| entry.template.strong_count() > 0);
            self.sweep.reset(self.entries.len());
        }
        let entry = InternedTemplate {
            template: Arc::downgrade(&template),
            annotations: annotations.as_ref().map(Arc::downgrade),
        };
        self.entries.insert(key, entry);
        (template, annotations)
    }
}

/// Hashes the fields that usually differ between workloads but are equal within one.
fn workload_hash(common: &Pod) -> u64 {
    let metadata = &common.metadata;
    let mut hasher = DefaultHasher::new();
    (&metadata.namespace, &metadata.labels, &metadata.finalizers).hash(&mut hasher);
    for owner in metadata.owner_references.iter().flatten() {
        owner.uid.hash(&mut hasher);
    }
    for container in common.spec.iter().flat_map(|spec| &spec.containers) {
        (&container.name, &container.image).hash(&mut hasher);
    }
    hasher.finish()
}

/// Removes the injected ServiceAccount token volume and its mounts from a pod spec.
pub(crate) fn remove_token_volume(spec: &mut PodSpec) {
    let injected = |name: &str| name.starts_with("kube-api-access-");
    let Some(volumes) = &mut spec.volumes else { return };
    if !volumes.iter().any(|volume| injected(&volume.name) && volume.projected.is_some()) {
        return;
    }

    // Lists that become empty are removed, so that the spec equals one that never had the volume.
    volumes.retain(|volume| !injected(&volume.name));
    spec.volumes.take_if(|volumes| volumes.is_empty());
    for container in containers_mut(spec) {
        let Some(mounts) = &mut container.volume_mounts else { continue };
        mounts.retain(|mount| !injected(&mount.name));
        container.volume_mounts.take_if(|mounts| mounts.is_empty());
    }
}

/// Releases the spare capacity that deserialization leaves in vectors.
fn shrink_spec(spec: &mut PodSpec) {
    spec.containers.shrink_to_fit();
    shrink(&mut spec.volumes);
    shrink(&mut spec.tolerations);
    shrink(&mut spec.init_containers);
    for container in containers_mut(spec) {
        shrink(&mut container.env);
        shrink(&mut container.volume_mounts);
        shrink(&mut container.ports);
    }
}

fn shrink<T>(list: &mut Option<Vec<T>>) {
    if let Some(list) = list {
        list.shrink_to_fit();
    }
}

/// Returns the host ports of the containers that run as long as the pod does.
fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let init_containers = spec.init_containers.iter().flatten();
    let sidecars = init_containers.filter(|container| container.restart_policy.as_deref() == Some("Always"));

    let mut host_ports = Vec::new();
    for port in spec.containers.iter().chain(sidecars).flat_map(|container| container.ports.iter().flatten())
    {
        let Some(number) = port.host_port.filter(|number| *number > 0) else { continue };
        host_ports.push(HostPort {
            port: number,
            protocol: port.protocol.as_deref().unwrap_or("TCP").into(),
            ip: port.host_ip.as_deref().filter(|ip| !ip.is_empty()).unwrap_or("0.0.0.0").into(),
        });
    }
    host_ports
}

fn images(spec: &PodSpec) -> Vec<Arc<str>> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let volumes =
        spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
    let names = containers.filter_map(|container| container.image.as_deref()).chain(volumes);
    names.map(|name| normalized_image(name).into()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::{merge, parse};

    fn pod(extra: Value) -> Pod {
        let mut pod = json!({"metadata": {"namespace": "ns", "labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": "web"}]}});
        merge(&mut pod, extra);
        parse(pod)
    }

    #[test]
    fn identical_pods_share_interned_template() {
        let mut templates = TemplateInterner::default();
        let (first, _) = templates.intern(pod(json!({})), None);
        assert!(Arc::ptr_eq(&first, &templates.intern(pod(json!({})), None).0));
        for other in [
            json!({"metadata": {"namespace": "other"}}),
            json!({"metadata": {"labels": {"app": "db"}}}),
            json!({"metadata": {"finalizers": ["f"]}}),
            json!({"spec": {"containers": [{"name": "c", "image": "db"}]}}),
            json!({"spec": {"tolerations": [{"operator": "Exists"}]}}),
            json!({"spec": {"priority": 7}}),
        ] {
            let (template, _) = templates.intern(pod(other.clone()), None);
            assert!(*template != *first, "{other}");
        }
    }

    #[test]
    fn annotations_are_interned_separately_from_template() {
        let mut templates = TemplateInterner::default();
        let mut share = |address: &str| {
            let annotations = [("address".to_owned(), address.to_owned())].into();
            let (template, annotations) = templates.intern(pod(json!({})), Some(annotations));
            (template, annotations.unwrap())
        };
        let first = share("a");
        let same = share("a");
        let other = share("b");
        assert!(Arc::ptr_eq(&first.1, &same.1));
        assert_eq!(other.1.get("address").map(String::as_str), Some("b"));
        assert!(Arc::ptr_eq(&first.0, &other.0));
    }

    #[test]
    fn template_interner_drops_unused_templates() {
        let mut templates = TemplateInterner::default();
        let (kept, _) = templates.intern(pod(json!({})), None);
        for number in 0..3 * InternerGcThreshold::MIN_SIZE {
            templates.intern(pod(json!({"metadata": {"labels": {"app": number.to_string()}}})), None);
            assert!(templates.entries.len() <= InternerGcThreshold::MIN_SIZE + 1);
        }
        assert!(Arc::ptr_eq(&kept, &templates.intern(pod(json!({})), None).0), "it is still there");
    }

    #[test]
    fn template_omits_only_service_account_token_volume() {
        let volume = |name: &str, source: &str| json!({"name": name, source: {}});
        let with = |volumes: Value| {
            let names = volumes
                .as_array()
                .into_iter()
                .flatten()
                .map(|volume| json!({"name": volume["name"], "mountPath": "/"}));
            let mounts: Vec<_> = names.collect();
            pod(json!({"spec": {"volumes": volumes, "containers": [{"name": "c", "volumeMounts": mounts}]}}))
                .spec
                .unwrap()
        };
        let without = pod(json!({"spec": {"containers": [{"name": "c"}]}})).spec.unwrap();
        let mut injected = with(json!([volume("kube-api-access-abcde", "projected")]));
        remove_token_volume(&mut injected);
        assert_eq!(injected, without);
        for own in [
            volume("data", "emptyDir"),
            volume("data", "projected"),
            volume("kube-api-access-mine", "emptyDir"),
        ] {
            let mut spec = with(json!([own]));
            let expected = with(json!([own]));
            remove_token_volume(&mut spec);
            assert_eq!(spec, expected);
        }
        let mut both =
            with(json!([volume("kube-api-access-abcde", "projected"), volume("data", "emptyDir")]));
        remove_token_volume(&mut both);
        assert_eq!(both, with(json!([volume("data", "emptyDir")])));
    }
}
