//! The `NodeResourcesFit` Filter: checks that a node has enough free resources for the pod.

use super::NodeResourcesFit;
use crate::framework::{Code, Cycle, Filter, NodeFilter, Reason, ResultDependencies, Status};
use crate::resources::{Amounts, Resources};
use crate::snapshot::NodeView;

struct ResourceFitFilter<'a> {
    base: Amounts,
    /// The pod's extended resource requests, except the ignored resources.
    extended: Vec<(&'a str, i64)>,
    /// The names of the requested extended resources that a DeviceClass provides.
    from_classes: Vec<&'a str>,
}

impl NodeResourcesFit {
    /// Whether an extended resource is ignored by name or by group.
    fn ignores(&self, name: &str) -> bool {
        let Some((group, _)) = name.split_once('/') else { return false };
        // Resources in a `kubernetes.io` domain, such as attachable volumes, are never ignored.
        !group.ends_with("kubernetes.io")
            && (self.ignored_resources.iter().any(|other| other == name)
                || self.ignored_resource_groups.iter().any(|other| other == group))
    }
}

impl Filter for NodeResourcesFit {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let Resources { base, extended } = &cycle.pod.requests;
        let counted = extended.iter().filter(|(name, _)| !self.ignores(name));
        let extended: Vec<_> = counted.map(|(name, amount)| (&**name, *amount)).collect();
        let names = extended.iter().map(|(name, _)| *name);
        let from_classes =
            names.filter(|name| cycle.snapshot.class_of_extended_resource(name).is_some()).collect();
        Some(Box::new(ResourceFitFilter { base: *base, extended, from_classes }))
    }
}

impl NodeFilter for ResourceFitFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        // This runs for every node, so it stops at the first shortage and builds no reasons. `rejection_status`
        // repeats the comparisons to list all of them.
        let total = node.allocatable();
        let used = node.requested();
        let base_fits = fits(1, total.pods, used.pods)
            && fits(self.base.milli_cpu, total.milli_cpu, used.milli_cpu)
            && fits(self.base.memory, total.memory, used.memory)
            && fits(self.base.ephemeral_storage, total.ephemeral_storage, used.ephemeral_storage);
        if !base_fits {
            return Err(self.rejection_status(node));
        }

        for (name, request) in self.extended_on(node) {
            let (total, used) = node.extended(name);
            if !fits(*request, total, used) {
                return Err(self.rejection_status(node));
            }
        }
        Ok(())
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

/// Whether a request fits into what is free. A request of zero fits even an overcommitted node.
fn fits(request: i64, total: i64, used: i64) -> bool {
    request == 0 || request <= total.saturating_sub(used)
}

fn extended_allocatable(node: NodeView<'_>, name: &str) -> i64 {
    let (allocatable, _requested) = node.extended(name);
    allocatable
}

impl<'a> ResourceFitFilter<'a> {
    /// Returns the extended resource requests that the node must satisfy. A resource that a DeviceClass provides is left
    /// to `DynamicResources`, unless the node advertises it.
    fn extended_on(&self, node: NodeView<'_>) -> impl Iterator<Item = &(&'a str, i64)> {
        self.extended.iter().filter(move |(name, _)| {
            !self.from_classes.contains(name) || extended_allocatable(node, name) > 0
        })
    }

    /// Returns a status that lists every insufficient resource, in upstream's wording.
    fn rejection_status(&self, node: NodeView<'_>) -> Status {
        let total = node.allocatable();
        let used = node.requested();
        let Amounts { milli_cpu, memory, ephemeral_storage, .. } = self.base;
        let base = [
            ("pods", fits(1, total.pods, used.pods)),
            ("cpu", fits(milli_cpu, total.milli_cpu, used.milli_cpu)),
            ("memory", fits(memory, total.memory, used.memory)),
            ("ephemeral-storage", fits(ephemeral_storage, total.ephemeral_storage, used.ephemeral_storage)),
        ];
        let base = base.into_iter().filter(|(_, fits)| !fits).map(|(name, _)| Reason::insufficient(name));
        let extended = self.extended_on(node).filter(|(name, request)| {
            let (total, used) = node.extended(name);
            !fits(*request, total, used)
        });
        let reasons = base.chain(extended.map(|(name, _)| Reason::insufficient((*name).to_owned())));

        // Preemption cannot help a pod that would not fit on the empty node.
        let exceeds_allocatable = milli_cpu > total.milli_cpu
            || memory > total.memory
            || ephemeral_storage > total.ephemeral_storage
            || self.extended_on(node).any(|(name, request)| *request > extended_allocatable(node, name));
        let code = if exceeds_allocatable { Code::Unresolvable } else { Code::Unschedulable };

        // The fallback is unreachable: the comparison that rejected the node also yields a reason.
        Status::from_reasons(code, reasons).unwrap_or_else(|| Status::new(code, "Insufficient resources"))
    }
}
