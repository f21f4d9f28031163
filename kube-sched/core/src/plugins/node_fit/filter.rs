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
        let total = node.allocatable();
        let used = node.requested();
        let fits =
            |request: i64, total: i64, used: i64| request == 0 || request <= total.saturating_sub(used);
        let base = fits(1, total.pods, used.pods)
            && fits(self.base.milli_cpu, total.milli_cpu, used.milli_cpu)
            && fits(self.base.memory, total.memory, used.memory)
            && fits(self.base.ephemeral_storage, total.ephemeral_storage, used.ephemeral_storage);
        let rest = || {
            self.extended_on(node).all(|(name, request)| {
                let (total, used) = node.extended(name);
                fits(*request, total, used)
            })
        };
        if base && rest() { Ok(()) } else { Err(self.rejection_status(node)) }
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

impl<'a> ResourceFitFilter<'a> {
    /// Returns the extended resource requests that the node must satisfy. A resource that a DeviceClass provides is left
    /// to `DynamicResources`, unless the node advertises it.
    fn extended_on(&self, node: NodeView<'_>) -> impl Iterator<Item = &(&'a str, i64)> {
        self.extended
            .iter()
            .filter(move |(name, _)| !self.from_classes.contains(name) || node.extended(name).0 > 0)
    }

    /// Returns a status that lists every insufficient resource, in upstream's wording.
    fn rejection_status(&self, node: NodeView<'_>) -> Status {
        let total = node.allocatable();
        let used = node.requested();
        let Amounts { milli_cpu, memory, ephemeral_storage, .. } = self.base;
        let base = [
            ("cpu", milli_cpu, total.milli_cpu, used.milli_cpu),
            ("memory", memory, total.memory, used.memory),
            ("ephemeral-storage", ephemeral_storage, total.ephemeral_storage, used.ephemeral_storage),
        ];
        let is_insufficient =
            |(request, total, used): (i64, i64, i64)| request > 0 && request > total.saturating_sub(used);
        let extended = self.extended_on(node).filter_map(|(name, request)| {
            let (total, used) = node.extended(name);
            is_insufficient((*request, total, used)).then(|| Reason::insufficient((*name).to_owned()))
        });
        let insufficient =
            base.into_iter().filter(|(_, request, total, used)| is_insufficient((*request, *total, *used)));
        let too_many_pods = (used.pods + 1 > total.pods).then(|| Reason::insufficient("pods"));
        let reasons = too_many_pods
            .into_iter()
            .chain(insufficient.map(|(name, ..)| Reason::insufficient(name)))
            .chain(extended);
        let unresolvable = base.iter().any(|(_, request, total, _)| request > total)
            || self.extended_on(node).any(|(name, request)| *request > node.extended(name).0);
        let code = if unresolvable { Code::Unresolvable } else { Code::Unschedulable };
        // The generic fallback reason should be unreachable: the comparisons that rejected the node also
        // produce a specific reason.
        Status::from_reasons(code, reasons).unwrap_or_else(|| Status::new(code, "Insufficient resources"))
    }
}
