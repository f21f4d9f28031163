//! Finds the conflicts between the pods that use one volume. Does no I/O.

use crate::metrics::MetricSample;
use crate::runner::{EventToRecord, Key};
use k8s_openapi::api::core::v1::{Pod, SELinuxOptions};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of conflicts reported for one volume. Their number is quadratic in that of the pods.
const MAX_CONFLICTS: usize = 1000;

/// The user, role, type and level of an SELinux label. The node fills in those that are empty.
type Label = [String; 4];

/// How one pod uses a volume.
#[derive(Debug)]
pub(super) struct VolumeUser {
    pod: Key,
    /// The volume's name in the pod.
    volume: String,
    /// The label that the volume is mounted with, all empty if its files are relabelled instead, or `None` if
    /// the pod's containers disagree.
    label: Option<Label>,
}

impl VolumeUser {
    /// Returns `None` if no container mounts the volume. `is_supported` is the CSIDriver's `seLinuxMount`.
    pub(super) fn new(pod: &Pod, volume: &str, is_supported: bool) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let of_pod = spec.security_context.as_ref();
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let mut mounting =
            containers.filter(|it| it.volume_mounts.iter().flatten().any(|it| it.name == volume)).peekable();
        mounting.peek()?;
        let options = mounting.filter_map(|container| {
            let own = container.security_context.as_ref().and_then(|it| it.se_linux_options.as_ref());
            own.or_else(|| of_pod?.se_linux_options.as_ref())
        });
        let mut labels: BTreeSet<Label> = options.map(label_of).collect();
        let is_recursive = of_pod.and_then(|it| it.se_linux_change_policy.as_deref()) == Some("Recursive");
        let label = (labels.len() < 2)
            .then(|| labels.pop_first().filter(|_| is_supported && !is_recursive).unwrap_or_default());
        Some(Self { pod: Key::of(pod), volume: volume.to_owned(), label })
    }
}

fn label_of(options: &SELinuxOptions) -> Label {
    [&options.user, &options.role, &options.type_, &options.level]
        .map(|part| part.clone().unwrap_or_default())
}

/// The property in which two pods differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Property {
    ChangePolicy,
    Label,
}

impl Property {
    fn name_and_reason(self) -> (&'static str, &'static str) {
        match self {
            Self::ChangePolicy => ("SELinuxChangePolicy", "SELinuxChangePolicyConflict"),
            Self::Label => ("SELinuxLabel", "SELinuxLabelConflict"),
        }
    }

    fn value(self, label: &Label) -> String {
        match (self, label.iter().all(String::is_empty)) {
            (Self::ChangePolicy, true) => "Recursive".to_owned(),
            (Self::ChangePolicy, false) => "MountOption".to_owned(),
            (Self::Label, true) => String::new(),
            (Self::Label, false) => label.join(":"),
        }
    }

    fn conflicts(self, a: &Label, b: &Label) -> bool {
        match self {
            Self::ChangePolicy => self.value(a) != self.value(b),
            // A part that is not set may default to the other's, except for the level, which is random.
            Self::Label => {
                a[3] != b[3] || a.iter().zip(b).any(|(a, b)| a != b && !a.is_empty() && !b.is_empty())
            }
        }
    }
}

/// A problem to report on a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Finding {
    /// The pod's containers mount the volume with different labels.
    MultipleLabels { pod: Key, volume: String },
    /// The first pod conflicts with the second. Each comes with its value of the property.
    Conflict(Property, [(Key, String); 2]),
}

impl Finding {
    pub(super) fn pod(&self) -> &Key {
        let (Self::MultipleLabels { pod, .. } | Self::Conflict(_, [(pod, _), _])) = self;
        pod
    }

    pub(super) fn event(&self, about: &Pod) -> EventToRecord {
        match self {
            Self::MultipleLabels { volume, .. } => {
                let message = format!(
                    "Volume {volume:?} is mounted twice with different SELinux labels inside this pod"
                );
                EventToRecord::warning(about, "MultipleSELinuxLabels", message)
            }
            Self::Conflict(property, [(pod, value), (other, other_value)]) => {
                let (name, reason) = property.name_and_reason();
                // Nothing is revealed about a pod in another namespace.
                let (other, its_value) = match pod.namespace == other.namespace {
                    true => (format!("pod {}", other.name), format!("{name} {other_value:?}")),
                    false => ("another pod".to_owned(), format!("a different {name}")),
                };
                let message = format!(
                    "{name} {value:?} conflicts with {other} that uses the same volume as this pod with {its_value}. If both pods land on the same node, only one of them may access the volume."
                );
                EventToRecord::normal(about, reason, message)
            }
        }
    }

    pub(super) fn sample(&self) -> Option<MetricSample> {
        let Self::Conflict(property, [(pod, value), (other, other_value)]) = self else { return None };
        let labels = [
            ("property", property.name_and_reason().0),
            ("pod1_namespace", pod.namespace.as_str()),
            ("pod1_name", pod.name.as_str()),
            ("pod1_value", value.as_str()),
            ("pod2_namespace", other.namespace.as_str()),
            ("pod2_name", other.name.as_str()),
            ("pod2_value", other_value.as_str()),
        ];
        Some(MetricSample::one("selinux_warning_controller_selinux_volume_conflict", labels))
    }
}

/// Returns the findings for the users of one volume. Each conflict is reported on both of its pods.
pub(super) fn find(users: &[VolumeUser]) -> BTreeSet<Finding> {
    let mut findings = BTreeSet::new();
    let mut by_label = BTreeMap::<&Label, BTreeSet<&Key>>::new();
    for VolumeUser { pod, volume, label } in users {
        match label {
            Some(label) => by_label.entry(label).or_default().insert(pod),
            None => findings.insert(Finding::MultipleLabels { pod: pod.clone(), volume: volume.clone() }),
        };
    }
    let groups = by_label.iter().flat_map(|a| by_label.iter().map(move |b| (a, b)));
    for ((label, pods), (other_label, others)) in groups {
        for property in [Property::ChangePolicy, Property::Label]
            .into_iter()
            .filter(|it| it.conflicts(label, other_label))
        {
            let side = |pod: &Key, label: &Label| (pod.clone(), property.value(label));
            let pairs = pods.iter().flat_map(|pod| others.iter().map(move |other| (*pod, *other)));
            let pairs = pairs.take(MAX_CONFLICTS.saturating_sub(findings.len()));
            findings.extend(pairs.map(|(pod, other)| {
                Finding::Conflict(property, [side(pod, label), side(other, other_label)])
            }));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(namespace: &str, name: &str, context: &Value) -> Pod {
        let containers = json!([{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]);
        let spec = json!({"containers": containers, "securityContext": context});
        serde_json::from_value(json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec}))
            .unwrap()
    }

    fn events_of_first(pods: &[Pod], is_supported: bool) -> Vec<EventToRecord> {
        let users = Vec::from_iter(pods.iter().filter_map(|pod| VolumeUser::new(pod, "v", is_supported)));
        find(&users).iter().filter(|it| *it.pod() == Key::of(&pods[0])).map(|it| it.event(&pods[0])).collect()
    }

    #[test]
    fn labels_and_policies_conflict_as_upstream() {
        let policy = "SELinuxChangePolicyConflict";
        let label = "SELinuxLabelConflict";
        let first = json!({"seLinuxOptions": {"level": "s0:c1", "user": "u"}});
        for (second, is_supported, expected) in [
            (json!({"seLinuxOptions": {"level": "s0:c1"}}), true, vec![]),
            (json!({"seLinuxOptions": {"level": "s0:c1", "user": "v"}}), true, vec![label]),
            (json!({"seLinuxOptions": {"level": "s0:c2"}}), true, vec![label]),
            (json!({"seLinuxOptions": {"level": "s0:c2"}}), false, vec![]),
            (
                json!({"seLinuxOptions": {"level": "s0:c1"}, "seLinuxChangePolicy": "Recursive"}),
                true,
                vec![policy, label],
            ),
            (json!({}), true, vec![policy, label]),
        ] {
            let events = events_of_first(&[pod("n", "a", &first), pod("n", "b", &second)], is_supported);
            assert_eq!(Vec::from_iter(events.iter().map(|event| event.reason)), expected, "{second}");
        }
    }

    #[test]
    fn event_hides_pod_in_other_namespace() {
        let level = |level: &str| json!({"seLinuxOptions": {"level": level}});
        let events =
            events_of_first(&[pod("n", "a", &level("s0:c1")), pod("m", "hidden", &level("s0:c2"))], true);
        assert!(
            !events[0].message.contains("hidden") && !events[0].message.contains("c2"),
            "{}",
            events[0].message
        );
    }

    #[test]
    fn containers_of_one_pod_must_agree() {
        let mut both = json!(pod("n", "a", &json!({"seLinuxOptions": {"level": "s0:c1"}})));
        both["spec"]["initContainers"] = both["spec"]["containers"].clone();
        both["spec"]["initContainers"][0]["securityContext"] = json!({"seLinuxOptions": {"level": "s0:c2"}});
        assert_eq!(
            events_of_first(&[serde_json::from_value(both).unwrap()], true)[0].reason,
            "MultipleSELinuxLabels"
        );
    }
}
