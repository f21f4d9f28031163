//! The `PodTopologySpread` Filter, for `DoNotSchedule` constraints.

use super::PodTopologySpread;
use super::inclusion::{DomainPodCounts, NodeInclusionPolicies};
use crate::framework::{Cycle, Filter, NodeFilter, Reason, Status};
use crate::snapshot::{NodeView, TopologyPodCounts};
use crate::terms::{SpreadConstraint, WhenUnsatisfiable};

/// The global minimum if no domain is eligible. It is so large that there can be no skew, and leaves room to add `maxSkew`.
const MIN_COUNT_WITHOUT_DOMAINS: i64 = i32::MAX as i64;

/// The maximum number of matching pods that a domain may have for the incoming pod to fit.
struct MaxPodsPerDomain {
    counts: TopologyPodCounts,
    max_count: i64,
}

impl MaxPodsPerDomain {
    fn new(constraint: &SpreadConstraint, domain_counts: DomainPodCounts) -> Self {
        let DomainPodCounts { counts, min_count, domains } = domain_counts;
        // With fewer domains than `minDomains`, the missing ones count as empty.
        let has_min_domains = i64::try_from(domains).unwrap_or(i64::MAX) >= constraint.min_domains;
        let min_count = if has_min_domains { min_count.unwrap_or(MIN_COUNT_WITHOUT_DOMAINS) } else { 0 };

        // A pod that matches its own selector adds one to the domain that it enters.
        let incoming = i64::from(constraint.self_match);
        Self { counts, max_count: constraint.max_skew + min_count - incoming }
    }
}

struct TopologySpreadFilter(Vec<MaxPodsPerDomain>);

impl Filter for PodTopologySpread {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let constraints = self.constraints(cycle, WhenUnsatisfiable::DoNotSchedule)?;

        // The snapshot counts a constraint's matches only once a pod with it is assigned. A copy counts the others.
        let keys: Vec<_> = constraints.list.iter().flat_map(SpreadConstraint::tallies).collect();
        let fork = cycle.snapshot.fork_with_tallies(&keys);
        let snapshot = fork.as_ref().unwrap_or(cycle.snapshot);

        let inclusion = NodeInclusionPolicies::new(cycle, snapshot, &constraints);
        let mut limits = Vec::new();
        for constraint in constraints.list.iter() {
            if let Some(domain_counts) = inclusion.count_domains(snapshot, &constraints, constraint) {
                limits.push(MaxPodsPerDomain::new(constraint, domain_counts));
            }
        }
        Some(Box::new(TopologySpreadFilter(limits)))
    }
}

impl NodeFilter for TopologySpreadFilter {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        for MaxPodsPerDomain { counts, max_count } in &self.0 {
            match counts.at(node.id()) {
                None => return Err(Status::unresolvable(Reason::MissingTopologyLabel)),
                Some(count) if count > *max_count => {
                    return Err(Status::unschedulable(Reason::TopologySpread));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}
