//! Estimates the most that an expression can cost. The figures are upstream's, with its oddities, because CRDs and
//! device selectors are accepted or refused by them.

mod calls;
mod size;

use crate::compiler::check::TypedExpr;
use crate::program::ast::{Comprehension, ExprKind as Node, MacroKind, MemberAccess};
use crate::program::environment::Environment;
use crate::type_system::types::{CelTypeKind as Kind, Type};
use crate::values::value::Value;
use size::{EntrySizes, Path, Size, Step};

// Upstream's base costs of creating a list, a map and a struct.
const LIST_COST: u64 = 10;
const MAP_COST: u64 = 30;
const STRUCT_COST: u64 = 40;

/// Returns the most that evaluating a type-checked expression can cost.
pub(crate) fn estimate(typed: &TypedExpr<'_>, environment: &Environment) -> u64 {
    let root = environment.variables.iter().find(|(name, _)| &**name == "self").map(|(_, ty)| ty);
    CostEstimator { environment, root, locals: Vec::new() }.estimate(typed).cost
}

struct CostEstimator<'t> {
    environment: &'t Environment,
    /// The type of `self`.
    root: Option<&'t Type>,
    /// The macro variables in scope.
    locals: Vec<Estimate<'t>>,
}

#[derive(Clone, Copy, Default)]
struct Estimate<'t> {
    cost: u64,
    size: Option<Size>,
    /// Known only for lists and maps that the expression builds.
    entries: Option<EntrySizes>,
    path: Path<'t>,
}

impl Estimate<'_> {
    fn costing(cost: u64) -> Self {
        Self { cost, ..Self::default() }
    }

    fn plus(self, cost: u64) -> Self {
        Self { cost: self.cost.saturating_add(cost), ..self }
    }

    fn size(&self) -> Size {
        self.size.unwrap_or(Size::UNKNOWN)
    }
}

fn total_cost(parts: &[Estimate<'_>]) -> u64 {
    parts.iter().fold(0, |sum, part| sum.saturating_add(part.cost))
}

impl<'t> CostEstimator<'t> {
    fn estimate(&mut self, typed: &TypedExpr<'_>) -> Estimate<'t> {
        let mut estimate = match (&typed.expr.kind, typed.operands.as_slice()) {
            (Node::Comprehension(comprehension), [range, rest @ ..]) => {
                self.comprehension(typed, comprehension, range, rest)
            }
            (Node::Bind(_), [value, body]) => {
                let value = self.estimate(value);
                let mut result = self.estimate_with_locals(&[value], body);
                if matches!(body.expr.kind, Node::Variable(index) if index == self.locals.len()) {
                    // Upstream asks for the variable's size after its scope has ended.
                    result = Estimate { size: result.path.size(), entries: None, ..result };
                }
                Estimate { path: Path::None, ..result.plus(value.cost).plus(LIST_COST) }
            }
            (_, operands) => {
                let parts: Vec<_> = operands.iter().map(|operand| self.estimate(operand)).collect();
                self.node(typed, &parts)
            }
        };

        estimate.size = estimate.size.or(estimate.path.size()).or(Size::of_scalar(&typed.ty));
        estimate
    }

    fn estimate_with_locals(&mut self, locals: &[Estimate<'t>], body: &TypedExpr<'_>) -> Estimate<'t> {
        let visible = self.locals.len();
        self.locals.extend_from_slice(locals);
        let estimate = self.estimate(body);
        self.locals.truncate(visible);
        estimate
    }

    fn node(&self, typed: &TypedExpr<'_>, parts: &[Estimate<'t>]) -> Estimate<'t> {
        let operands = Estimate::costing(total_cost(parts));
        let first = parts.first().copied().unwrap_or_default();
        match (&typed.expr.kind, parts) {
            // These two are constants only here. A type is written as an identifier, and a named format as a call.
            (Node::Constant(Value::Type(_)), _) => self.identifier(None),
            (Node::Constant(Value::Format(_)), _) => Estimate::costing(1),
            (Node::Constant(value), _) => Estimate { size: Some(Size::of_literal(value)), ..operands },
            (Node::Global(index), _) => {
                self.identifier(self.environment.variables.get(*index).map(|(_, ty)| ty))
            }
            // `variables.NAME` is an identifier and a field selection.
            (Node::Defined(_), _) => Estimate::costing(2),
            (Node::Variable(index), _) => {
                let local = self.locals.get(*index).copied().unwrap_or_default();
                Estimate {
                    cost: 1,
                    size: local.path.size().or(Size::of_scalar(&typed.ty)).or(local.size),
                    ..local
                }
            }
            (Node::Get(access), _) => self.access(typed, access, first).plus(operands.cost),
            (Node::IfPresent(_), _) => Estimate { size: Some(first.size()), ..first },
            (Node::List(_), _) => {
                collection(parts.len(), EntrySizes::of_list(parts)).plus(operands.cost).plus(LIST_COST)
            }
            (Node::Map(_), _) => {
                collection(parts.len() / 2, EntrySizes::of_map(parts)).plus(operands.cost).plus(MAP_COST)
            }
            (Node::Struct(..), _) => operands.plus(STRUCT_COST),
            (Node::Has(..) | Node::And(_) | Node::Or(_), _) => operands,
            (Node::Conditional(_), [condition, then, otherwise]) => Estimate {
                cost: condition.cost.saturating_add(then.cost.max(otherwise.cost)),
                size: Some(then.size().union(otherwise.size())),
                entries: EntrySizes::union(then.entries, otherwise.entries),
                path: Path::None,
            },
            _ => calls::estimate(typed, parts, self.root).plus(operands.cost),
        }
    }

    /// In a CRD's rule, every identifier has the size of `self`.
    fn identifier(&self, declared: Option<&'t Type>) -> Estimate<'t> {
        Estimate { path: self.root.or(declared).map_or(Path::Lost, Path::At), ..Estimate::costing(1) }
    }

    /// Leaves out the cost of the operands.
    fn access(&self, typed: &TypedExpr<'_>, access: &MemberAccess, target: Estimate<'t>) -> Estimate<'t> {
        let target_kind = typed.operands.first().map(|target| &target.ty.kind);
        if access.optional {
            return Estimate::costing(1);
        }
        match access.field_name() {
            Some(name) => {
                // Selecting a field of a `dyn` is free.
                let is_typed =
                    matches!(target_kind, Some(Kind::Map(_) | Kind::ObjectType(_) | Kind::Struct(_)));
                let cost = if is_typed { 1 } else { 0 };
                Estimate { path: target.path.join(Step::Field(name), self.root), ..Estimate::costing(cost) }
            }
            None if matches!(target_kind, Some(Kind::Optional(_))) => Estimate::costing(1),
            None => Estimate { cost: 1, ..self.element(target, Step::Value) },
        }
    }

    /// Returns the estimate of a key, an index or a value of a collection.
    fn element(&self, collection: Estimate<'t>, step: Step<'_>) -> Estimate<'t> {
        let size =
            collection.entries.map(|sizes| if matches!(step, Step::Value) { sizes.value } else { sizes.key });
        Estimate { size, path: collection.path.join(step, self.root), ..Estimate::default() }
    }

    /// `rest` is the filter, if there is one, and the body.
    fn comprehension(
        &mut self,
        typed: &TypedExpr<'_>,
        comprehension: &Comprehension,
        typed_range: &TypedExpr<'_>,
        rest: &[TypedExpr<'_>],
    ) -> Estimate<'t> {
        let range = self.estimate(typed_range);
        let locals = self.macro_variables(comprehension, range, &typed_range.ty);
        let parts: Vec<_> = rest.iter().map(|part| self.estimate_with_locals(&locals, part)).collect();
        let body = parts.last().copied().unwrap_or_default();

        let MacroOverhead { per_element, once } = MacroOverhead::of(comprehension.kind);
        let each = total_cost(&parts).saturating_add(per_element);
        let looping = Estimate::costing(range.size().max.saturating_mul(each)).plus(range.cost).plus(once);
        let list_of = |element: Size| Some(EntrySizes::of_list(&[]).with_value(element));

        match comprehension.kind {
            MacroKind::All | MacroKind::Exists | MacroKind::ExistsOne => looping,
            MacroKind::Map => Estimate { size: Some(range.size()), entries: list_of(body.size()), ..looping },
            MacroKind::Filter => {
                let element = locals.first().copied().unwrap_or_default();
                let scalar = typed.ty.parameters().first().and_then(Size::of_scalar);
                let element = element.path.size().or(scalar).or(element.size).unwrap_or(Size::UNKNOWN);
                Estimate { size: Some(range.size()), entries: list_of(element), ..looping }
            }
            MacroKind::TransformMap | MacroKind::TransformMapEntry => {
                Estimate { size: Some(range.size()), ..looping }
            }
            MacroKind::SortBy => calls::sorting(range.size(), &typed.overloads).plus(looping.cost),
            // The optional is evaluated twice.
            MacroKind::OptMap | MacroKind::OptFlatMap => {
                Estimate::costing(each).plus(range.cost).plus(range.cost).plus(once)
            }
        }
    }

    fn macro_variables(
        &self,
        comprehension: &Comprehension,
        range: Estimate<'t>,
        ty: &Type,
    ) -> Vec<Estimate<'t>> {
        let is_list = range.entries.map_or(matches!(ty.kind, Kind::List(..)), |entries| entries.is_list);
        let key = self.element(range, if is_list { Step::Index } else { Step::Key });
        let value = self.element(range, Step::Value);

        match comprehension.kind {
            MacroKind::OptMap | MacroKind::OptFlatMap => vec![Estimate::default()],
            _ if comprehension.has_two_variables => vec![key, value],
            _ => vec![if is_list { value } else { key }],
        }
    }
}

fn collection<'t>(count: usize, entries: EntrySizes) -> Estimate<'t> {
    Estimate { size: Some(Size::exactly(count as u64)), entries: Some(entries), ..Estimate::default() }
}

/// The cost of the nodes that upstream's expansion of a macro adds around its range and its body. Macros are not
/// expanded here, so the cost of those nodes is listed instead.
struct MacroOverhead {
    per_element: u64,
    once: u64,
}

impl MacroOverhead {
    fn of(kind: MacroKind) -> Self {
        match kind {
            MacroKind::All => Self { per_element: 3, once: 1 },
            MacroKind::Exists => Self { per_element: 4, once: 1 },
            MacroKind::ExistsOne => Self { per_element: 2, once: 2 },
            MacroKind::Filter => Self { per_element: 13, once: 11 },
            MacroKind::Map => Self { per_element: 12, once: 11 },
            MacroKind::SortBy => Self { per_element: 12, once: 23 },
            MacroKind::TransformMap => Self { per_element: 3, once: 31 },
            MacroKind::TransformMapEntry => Self { per_element: 2, once: 31 },
            MacroKind::OptMap => Self { per_element: 0, once: 13 },
            MacroKind::OptFlatMap => Self { per_element: 0, once: 12 },
        }
    }
}
