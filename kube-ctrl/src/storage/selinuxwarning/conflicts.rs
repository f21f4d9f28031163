//! Finds the conflicts between the pods that use one volume. Does no I/O.

use crate::metrics::MetricSample;
use crate::runner::{EventToRecord, Key};
use k8s_openapi::api::core::v1::{Pod, SELinuxOptions};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of conflicts reported for one volume. Their number is quadratic in that of the pods.
const MAX_CONFLICTS: usize = 1000;

/// An SELinux label. The node fills in the parts that are empty.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Label {
    user: String,
    role: String,
    type_: String,
    level: String,
}

impl Label {
    fn of(options: &SELinuxOptions) -> Self {
        Self {
            user: options.user.clone().unwrap_or_default(),
            role: options.role.clone().unwrap_or_default(),
            type_: options.type_.clone().unwrap_or_default(),
            level: options.level.clone().unwrap_or_default(),
        }
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        // A part that is not set may default to the other's, except for the level, which is random.
        self.level != other.level
            || are_set_and_differ(&self.user, &other.user)
            || are_set_and_differ(&self.role, &other.role)
            || are_set_and_differ(&self.type_, &other.type_)
    }
}

fn are_set_and_differ(a: &str, b: &str) -> bool {
    !a.is_empty() && !b.is_empty() && a != b
}

/// How one pod uses a volume.
#[derive(Debug)]
pub(super) struct VolumeUser {
    pod: Key,
    /// The volume's name in the pod.
    volume: String,
    labeling: Labeling,
}

/// How a volume gets its SELinux label in one pod.
#[derive(Debug)]
enum Labeling {
    /// The volume is mounted with this label, which is empty if the pod sets none.
    MountOption(Label),
    /// The volume is mounted without a label, and its files are relabelled instead.
    Recursive,
    /// The pod's containers ask for different labels.
    Inconsistent,
}

impl VolumeUser {
    /// Returns `None` if no container mounts the volume. `is_supported` is the CSIDriver's `seLinuxMount`.
    pub(super) fn new(pod: &Pod, volume: &str, is_supported: bool) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let pod_context = spec.security_context.as_ref();
        let pod_options = pod_context.and_then(|context| context.se_linux_options.as_ref());

        let mut is_mounted = false;
        let mut labels = BTreeSet::new();
        for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
            if !container.volume_mounts.iter().flatten().any(|mount| mount.name == volume) {
                continue;
            }
            is_mounted = true;

            let own_options =
                container.security_context.as_ref().and_then(|context| context.se_linux_options.as_ref());
            if let Some(options) = own_options.or(pod_options) {
                labels.insert(Label::of(options));
            }
        }
        if !is_mounted {
            return None;
        }

        let change_policy = pod_context.and_then(|context| context.se_linux_change_policy.as_deref());
        let labeling = if labels.len() > 1 {
            Labeling::Inconsistent
        } else if is_supported && change_policy != Some("Recursive") {
            Labeling::MountOption(labels.pop_first().unwrap_or_default())
        } else {
            Labeling::Recursive
        };
        Some(Self { pod: Key::of(pod), volume: volume.to_owned(), labeling })
    }
}

/// The property in which two pods differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Property {
    ChangePolicy,
    Label,
}

impl Property {
    fn name(self) -> &'static str {
        match self {
            Self::ChangePolicy => "SELinuxChangePolicy",
            Self::Label => "SELinuxLabel",
        }
    }

    fn event_reason(self) -> &'static str {
        match self {
            Self::ChangePolicy => "SELinuxChangePolicyConflict",
            Self::Label => "SELinuxLabelConflict",
        }
    }

    fn value(self, label: &Label) -> String {
        match self {
            Self::ChangePolicy if label.is_empty() => "Recursive".to_owned(),
            Self::ChangePolicy => "MountOption".to_owned(),
            Self::Label if label.is_empty() => String::new(),
            Self::Label => format!("{}:{}:{}:{}", label.user, label.role, label.type_, label.level),
        }
    }

    fn conflicts(self, a: &Label, b: &Label) -> bool {
        match self {
            Self::ChangePolicy => self.value(a) != self.value(b),
            Self::Label => a.conflicts_with(b),
        }
    }
}

/// A problem to report on a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Finding {
    /// The pod's containers mount the volume with different labels.
    MultipleLabels { pod: Key, volume: String },
    /// The pod's value of a property conflicts with that of another pod.
    Conflict { property: Property, pod: Key, value: String, other: Key, other_value: String },
}

impl Finding {
    pub(super) fn pod(&self) -> &Key {
        let (Self::MultipleLabels { pod, .. } | Self::Conflict { pod, .. }) = self;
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
            Self::Conflict { property, pod, value, other, other_value } => {
                // Nothing is revealed about a pod in another namespace.
                let name = property.name();
                let (other, its_value) = if pod.namespace == other.namespace {
                    (format!("pod {}", other.name), format!("{name} {other_value:?}"))
                } else {
                    ("another pod".to_owned(), format!("a different {name}"))
                };
                let message = format!(
                    "{name} {value:?} conflicts with {other} that uses the same volume as this pod with \
                     {its_value}. If both pods land on the same node, only one of them may access the volume."
                );
                EventToRecord::normal(about, property.event_reason(), message)
            }
        }
    }

    pub(super) fn sample(&self) -> Option<MetricSample> {
        let Self::Conflict { property, pod, value, other, other_value } = self else { return None };
        let labels = [
            ("property", property.name()),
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

    // Pods are grouped by the label of their mount, so a pod that sets none is in one group with those that relabel.
    let no_label = Label::default();
    let mut by_label = BTreeMap::<&Label, BTreeSet<&Key>>::new();
    for VolumeUser { pod, volume, labeling } in users {
        let label = match labeling {
            Labeling::MountOption(label) => label,
            Labeling::Recursive => &no_label,
            Labeling::Inconsistent => {
                findings.insert(Finding::MultipleLabels { pod: pod.clone(), volume: volume.clone() });
                continue;
            }
        };
        by_label.entry(label).or_default().insert(pod);
    }

    // Pods with the same label have the same conflicts, so only the groups are compared.
    for (label, pods) in &by_label {
        for (other_label, others) in &by_label {
            for property in [Property::ChangePolicy, Property::Label] {
                if !property.conflicts(label, other_label) {
                    continue;
                }

                let pairs = pods.iter().flat_map(|pod| others.iter().map(move |other| (*pod, *other)));
                for (pod, other) in pairs.take(MAX_CONFLICTS.saturating_sub(findings.len())) {
                    findings.insert(Finding::Conflict {
                        property,
                        pod: pod.clone(),
                        value: property.value(label),
                        other: other.clone(),
                        other_value: property.value(other_label),
                    });
                }
            }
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
