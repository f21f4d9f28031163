//! The selectors of Services and workloads, from which default topology spread constraints are derived.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::Snapshot;
use super::map::CowMap;
use super::selector_index::SelectorIndex;
use crate::pod::PodInfo;
use crate::terms::{
    HOSTNAME, LabelQuery, NamespacedLabel, NodeInclusionPolicy, SpreadConstraint, TallyKey,
    WhenUnsatisfiable, ZONE, spread_query,
};

/// The `maxSkew` of upstream's default constraints.
const DEFAULT_HOST_SKEW: i64 = 3;
const DEFAULT_ZONE_SKEW: i64 = 5;

/// A kind of object that selects pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SelectingKind {
    /// A Service, whose selector is used to spread every pod that it selects.
    Service,
    /// A ReplicationController, whose selector is used to spread the pods that it controls.
    ReplicationController,
    /// A ReplicaSet, whose selector is used to spread the pods that it controls.
    ReplicaSet,
    /// A StatefulSet, whose selector is used to spread the pods that it controls.
    StatefulSet,
}

impl SelectingKind {
    pub(crate) fn from_controller_kind(kind: &str) -> Option<Self> {
        Some(match kind {
            "ReplicationController" => Self::ReplicationController,
            "ReplicaSet" => Self::ReplicaSet,
            "StatefulSet" => Self::StatefulSet,
            _ => return None,
        })
    }
}

/// The selectors of Services and of pod controllers.
#[derive(Debug, Clone, Default)]
pub(super) struct DefaultSpreadSelectors {
    /// The selectors by kind and `namespace/name`.
    all: CowMap<(SelectingKind, Arc<str>), LabelQuery>,
    /// The selectors of Services again, by label. Unlike its controller, a pod does not name its Services.
    services: SelectorIndex<ServiceSelector>,
    /// The number of entries in `all`. While it is zero, pods need no lookup.
    count: usize,
}

#[derive(Debug, Clone, PartialEq)]
struct ServiceSelector {
    namespace: Arc<str>,
    query: LabelQuery,
}

fn required_labels<'a>(
    namespace: &'a str,
    query: &'a LabelQuery,
) -> impl Iterator<Item = NamespacedLabel<'a>> {
    query.required_labels().map(move |(key, value)| NamespacedLabel {
        namespace: Some(namespace),
        key,
        value,
    })
}

impl Snapshot {
    /// Adds or replaces the selector of a Service or workload, which is used to spread pods that have no constraints of
    /// their own.
    ///
    /// Pass a Service's selector as `matchLabels`.
    pub(crate) fn upsert_selecting(
        &mut self,
        kind: SelectingKind,
        namespace: &str,
        name: &str,
        selector: Option<&LabelSelector>,
    ) {
        self.remove_selecting(kind, namespace, name);
        let Some(query) = LabelQuery::parse(selector).filter(|query| !query.is_empty()) else { return };
        self.default_selectors.count += 1;
        if kind == SelectingKind::Service {
            let service = ServiceSelector { namespace: namespace.into(), query: query.clone() };
            self.default_selectors.services.insert(required_labels(namespace, &query), service);
        }
        self.default_selectors.all.insert((kind, format!("{namespace}/{name}").into()), query);
    }

    /// Removes the selector of a Service or workload.
    pub(crate) fn remove_selecting(&mut self, kind: SelectingKind, namespace: &str, name: &str) {
        let key = (kind, format!("{namespace}/{name}").into());
        let Some(query) = self.default_selectors.all.remove(&key) else { return };
        self.default_selectors.count -= 1;
        if kind == SelectingKind::Service {
            let service = ServiceSelector { namespace: namespace.into(), query };
            self.default_selectors.services.remove(required_labels(namespace, &service.query), &service);
        }
    }

    /// Returns the conjunction of the selectors of the pod's controller and of the Services that select the pod.
    pub(crate) fn default_query(&self, pod: &PodInfo) -> Option<LabelQuery> {
        if self.default_selectors.count == 0 {
            return None;
        }

        let mut combined = LabelQuery::default();
        for ServiceSelector { namespace, query } in self.default_selectors.services.candidates(pod) {
            if **namespace == *pod.namespace() && query.matches(pod.labels()) {
                combined = combined.and(query);
            }
        }
        if let Some(query) = self.controller_selector(pod) {
            combined = combined.and(query);
        }
        if combined.is_empty() { None } else { Some(combined) }
    }

    fn controller_selector(&self, pod: &PodInfo) -> Option<&LabelQuery> {
        let owners = pod.template.metadata.owner_references.as_ref()?;
        let controller = owners.iter().find(|owner| owner.controller == Some(true))?;
        let kind = SelectingKind::from_controller_kind(&controller.kind)?;
        let key = format!("{}/{}", pod.namespace(), controller.name).into();
        self.default_selectors.all.get(&(kind, key))
    }

    /// Returns the system default constraints, which spread the pods of one selector across hosts and zones.
    pub(crate) fn default_constraints(&self, pod: &PodInfo) -> Vec<SpreadConstraint> {
        let Some(query) = self.default_query(pod) else { return Vec::new() };
        let self_match = query.matches(pod.labels());
        let query = spread_query(pod.namespace(), Some(query));
        let by_host = SpreadConstraint {
            query,
            self_match,
            topology: HOSTNAME.into(),
            max_skew: DEFAULT_HOST_SKEW,
            when_unsatisfiable: WhenUnsatisfiable::ScheduleAnyway,
            min_domains: 1,
            node_affinity: NodeInclusionPolicy::Honor,
            node_taints: NodeInclusionPolicy::Ignore,
        };
        let by_zone =
            SpreadConstraint { topology: ZONE.into(), max_skew: DEFAULT_ZONE_SKEW, ..by_host.clone() };
        vec![by_host, by_zone]
    }

    /// Returns the keys of the per-domain pod counts that a pod's default spread constraints need.
    pub(super) fn default_tallies(&self, pod: &PodInfo) -> Vec<TallyKey> {
        if self.default_selectors.count == 0 || pod.terms().is_some_and(|terms| !terms.spread.is_empty()) {
            return Vec::new();
        }
        self.default_constraints(pod).iter().flat_map(SpreadConstraint::tallies).collect()
    }
}
