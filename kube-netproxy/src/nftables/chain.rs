//! The nftables chains that Service addresses dispatch to. Services with the same endpoint count and options
//! share a chain.

use std::fmt::{self, Display, Formatter};

use super::expr::{DynsetOp, Expr, as_mark, lookup_number};
use super::layout::{FrontendKind, TableLayout};
use super::map;

/// The index in the `endpoints` map at which a Service's node-local endpoints start, for external traffic.
/// The endpoints for in-cluster traffic start at zero.
pub(super) const LOCAL_SLOTS: u32 = 1 << 16;

/// Selects the clients whose source address is masqueraded (SNAT).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SnatScope {
    Never,
    External,
    All,
}

/// Selects the list of a Service's endpoints that a chain picks from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EndpointScope {
    /// The endpoints for in-cluster traffic.
    Cluster,
    /// The node-local endpoints, for external traffic.
    Local,
}

/// The properties shared by all Services that use the same load-balancing chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BalancingChainSpec {
    /// The number of endpoints that the chain balances over.
    pub(super) endpoints: u32,
    pub(super) scope: EndpointScope,
    pub(super) kind: FrontendKind,
    pub(super) snat: SnatScope,
    /// The session affinity timeout, in seconds.
    pub(super) affinity: Option<u32>,
}

/// A chain that a verdict map element points to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServiceChain {
    /// Rejects the connection.
    Reject,
    /// Determines whether the source is inside or outside the cluster.
    Origin(FrontendKind),
    /// Picks an endpoint and DNATs to it.
    Balance(BalancingChainSpec),
}

impl Display for ServiceChain {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reject => f.write_str("refuse"),
            Self::Origin(FrontendKind::Address) => f.write_str("origin"),
            Self::Origin(FrontendKind::NodePort) => f.write_str("origin-node"),
            Self::Balance(class) => class.fmt(f),
        }
    }
}

impl Display for BalancingChainSpec {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "b{}", self.endpoints)?;
        if self.scope == EndpointScope::Local {
            f.write_str("-local")?;
        }
        if self.kind == FrontendKind::NodePort {
            f.write_str("-node")?;
        }
        match self.snat {
            SnatScope::Never => f.write_str("-keep")?,
            SnatScope::External => {}
            SnatScope::All => f.write_str("-masq")?,
        }
        if let Some(seconds) = self.affinity {
            write!(f, "-affinity{seconds}")?;
        }
        Ok(())
    }
}

impl BalancingChainSpec {
    /// Builds the nftables rules of the load-balancing chain with these properties.
    pub(super) fn rules(&self, layout: &TableLayout) -> Vec<Vec<Expr>> {
        let mut rules = match self.snat {
            SnatScope::Never => vec![],
            SnatScope::External => layout.mark_external_rules(),
            SnatScope::All => vec![layout.mark()],
        };
        if let Some(seconds) = self.affinity {
            rules.extend([
                self.affinity_lookup_rule(layout, seconds),
                self.affinity_delete_rule(layout),
                self.random_endpoint_rule(layout, Some(seconds)),
            ]);
        }
        rules.push(self.random_endpoint_rule(layout, None));
        rules
    }

    /// Builds the affinity rule that sends a known client to its previous endpoint, if that endpoint still exists.
    fn affinity_lookup_rule(&self, layout: &TableLayout, seconds: u32) -> Vec<Expr> {
        let registers = layout.registers();
        let mut rule = layout.affinity_key(self.kind);
        rule.extend(lookup_number(registers.affinity, map::AFFINITY, registers.slot));
        rule.extend(layout.service_key(self.kind));
        rule.extend(self.dnat_to_endpoint(layout, Some(seconds)));
        rule
    }

    /// Builds the rule that deletes a client's affinity entry when its endpoint is gone. An update alone
    /// would keep the old endpoint.
    fn affinity_delete_rule(&self, layout: &TableLayout) -> Vec<Expr> {
        let registers = layout.registers();
        let mut rule = layout.affinity_key(self.kind);
        let delete = DynsetOp::Delete { data: registers.slot };
        rule.extend([Expr::Mark(registers.slot), Expr::Dynamic(registers.affinity, map::AFFINITY, delete)]);
        rule
    }

    /// Builds the rule that picks a random endpoint and remembers it for `remember` seconds. If the affinity
    /// map is full that rule does not match, and the next rule balances without affinity.
    fn random_endpoint_rule(&self, layout: &TableLayout, remember: Option<u32>) -> Vec<Expr> {
        let registers = layout.registers();
        let mut rule = layout.service_key(self.kind);
        let offset = match self.scope {
            EndpointScope::Cluster => 0,
            EndpointScope::Local => LOCAL_SLOTS,
        };
        let random = Expr::Random { to: registers.slot, modulus: self.endpoints, offset };
        rule.extend(as_mark(random, registers.slot));

        if self.affinity.is_some() {
            rule.extend(lookup_number(registers.address, map::MEMBERS, registers.slot));
        }
        rule.extend(self.dnat_to_endpoint(layout, remember));
        rule
    }

    /// Builds the DNAT rule that looks up the endpoint by the number in a register: its index within the
    /// Service, or the ID remembered for session affinity.
    fn dnat_to_endpoint(&self, layout: &TableLayout, remember: Option<u32>) -> Vec<Expr> {
        let registers = layout.registers();
        let address = registers.slot + 1;
        let port = address + registers.width;
        let mut rule = vec![Expr::Lookup(registers.address, map::ENDPOINTS, address)];
        if let Some(seconds) = remember {
            let update = DynsetOp::Update { data: registers.slot, seconds };
            rule.extend(layout.affinity_key(self.kind));
            rule.push(Expr::Dynamic(registers.affinity, map::AFFINITY, update));
        }

        rule.push(Expr::Dnat(layout.family, address, port));
        rule
    }
}
