//! The estimated costs of functions and operators, and the sizes of their results.
//!
//! The estimates decide whether a CRD is accepted, so they equal those of cel-go and of Kubernetes' CEL libraries.
//! Where upstream's unsigned arithmetic can overflow, it wraps here too.

use super::size::{EntrySizes, Path, Size, Step};
use super::{Estimate, LIST_COST};
use crate::compiler::check::TypedExpr;
use crate::compiler::check::signatures::Signature;
use crate::program::ast::ExprKind as Node;
use crate::program::cost_model::{TRAVERSAL, regex, scale, to_float, traversal};
use crate::type_system::type_names;
use crate::type_system::types::{CelTypeKind as Kind, Type};
use crate::values::value::Value;

/// The cost of an authorization check. It allows two of them within an expression's limit of 1,000,000.
const AUTHORIZATION_COST: u64 = 350_000;
/// The costs of comparing a CIDR with an address and with another CIDR, without parsing the argument.
const CONTAINS_IP_COST: u64 = 4;
const CONTAINS_CIDR_COST: u64 = 7;
/// The cost of one comparison while sorting.
const COMPARISON_COST: f64 = 2.0;
/// The assumed sizes of a named format, and of its regular expression.
const FORMAT_SIZE: u64 = 64;
const FORMAT_REGEX_SIZE: u64 = 128;

/// Returns the estimate of a call's most expensive overload, without the cost of its arguments.
pub(super) fn estimate<'t>(
    typed: &TypedExpr<'_>,
    args: &[Estimate<'t>],
    root: Option<&'t Type>,
) -> Estimate<'t> {
    let name = typed.expr.function_name().unwrap_or_default();
    let call = Call { typed, args, root };

    let overloads = typed.overloads.iter().map(|signature| call.estimate(&name, signature));
    let worst = overloads.reduce(|one, other| Estimate {
        cost: one.cost.max(other.cost),
        size: [one.size, other.size].into_iter().flatten().reduce(Size::union),
        entries: one.entries.or(other.entries),
        path: Path::None,
    });
    worst.unwrap_or_default()
}

/// Returns the estimate of sorting a list by the keys that are the last argument of these overloads.
pub(super) fn sorting<'t>(count: Size, overloads: &[&Signature]) -> Estimate<'t> {
    let mut keys = overloads.iter().filter_map(|signature| signature.args.last()?.parameters().first());
    let factor = if keys.any(is_text_or_bytes) { COMPARISON_COST + TRAVERSAL } else { COMPARISON_COST };
    // At worst, each element is compared with every other.
    new_list(count.max.saturating_mul(count.max), factor)
}

/// A method's receiver is its first argument.
struct Call<'c, 't> {
    typed: &'c TypedExpr<'c>,
    args: &'c [Estimate<'t>],
    root: Option<&'t Type>,
}

impl<'t> Call<'_, 't> {
    fn estimate(&self, name: &str, signature: &'static Signature) -> Estimate<'t> {
        let first = self.size(0);
        let second = self.size(1);

        match (name, signature.args.first().map(|ty| &ty.kind)) {
            ("dyn", _) => {
                Estimate { cost: 1, path: Path::None, ..self.args.first().copied().unwrap_or_default() }
            }
            ("_+_", Some(Kind::Text | Kind::Bytes)) => {
                sized(traversal(first.plus(second).max), first.plus(second))
            }
            ("_+_", Some(Kind::List(..))) => Estimate {
                entries: EntrySizes::union(self.entries(0), self.entries(1)),
                ..sized(1, first.plus(second))
            },
            ("url" | "jsonpatch.escapeKey" | ".lowerAscii" | ".upperAscii" | ".substring" | ".trim", _) => {
                sized(traversal(first.max), first)
            }
            // A character has up to four bytes.
            ("bytes", Some(Kind::Text)) => {
                sized(traversal(first.max), Size { max: first.max.wrapping_mul(4), ..first })
            }
            ("string", Some(Kind::Bytes)) => {
                sized(traversal(first.max), Size { min: first.min / 4, ..first })
            }
            // Each character may be escaped, and two quotes are added.
            ("strings.quote", _) => {
                sized(traversal(first.max), Size::at_most(first.max.wrapping_mul(2).wrapping_add(2)))
            }
            (".replace", _) => sized(two_traversals(first), replaced_size(first, second, self.size(2))),
            (".split", _) => sized(
                two_traversals(first),
                Size::at_most(self.literal(2).map_or(first.max, i64::cast_unsigned)),
            ),
            (".join", _) => sized(traversal(self.joined_size()), Size::at_most(self.joined_size())),
            (".find" | ".findAll", _) => sized(regex(first.max, second.max), Size::at_most(first.max)),
            (".slice", _) => {
                let start = self.literal_count(1).unwrap_or(0);
                let end = self.literal_count(2).unwrap_or(first.max);
                new_list(end.wrapping_sub(start), 1.0)
            }
            ("lists.range", _) => new_list(self.literal_count(0).unwrap_or(u64::MAX), 1.0),
            (".reverse", _) => new_list(first.max, 1.0),
            (".flatten", _) if self.args.len() == 1 => new_list(first.max, 1.0),
            (".flatten", _) => {
                let depth = self.literal_count(1).unwrap_or(u64::MAX);
                new_list(first.max, to_float(depth))
            }
            (".distinct", _) => sorting(first, &[]),
            (".sort", _) => sorting(first, &[signature]),
            _ => Estimate::costing(self.cost(name, signature)),
        }
    }

    /// Returns the cost of a call whose result has no known size.
    fn cost(&self, name: &str, signature: &Signature) -> u64 {
        let first = self.size(0).max;
        let second = self.size(1).max;
        let takes_text = |index: usize| signature.args.get(index).is_some_and(is_text_or_bytes);
        let parsing = if takes_text(1) { traversal(second) } else { 0 };

        match name {
            ".check" => AUTHORIZATION_COST,
            ".fieldSelector" | ".labelSelector" => selector_cost(second),
            ".isSorted" | ".sum" | ".min" | ".max" | ".indexOf" | ".lastIndexOf" => self.scan_cost(),
            "cidr" | "isCIDR" | "ip" | "isIP" | "quantity" | "isQuantity" | "semver" | "isSemver"
            | ".format" => traversal(first),
            "ip.isCanonical" => two_traversals(self.size(0)),
            ".matches" => regex(first, second),
            ".contains" => traversal(first).saturating_mul(traversal(second)),
            ".startsWith" | ".endsWith" => traversal(second),
            ".containsIP" => parsing.saturating_add(CONTAINS_IP_COST),
            ".containsCIDR" => parsing.saturating_add(CONTAINS_CIDR_COST),
            ".validate" => scale(traversal(second), to_float(FORMAT_REGEX_SIZE / 4)),
            "sets.contains" | "sets.intersects" => scale(first.saturating_mul(second), 1.0).saturating_add(1),
            "sets.equivalent" => scale(first.saturating_mul(second), 2.0).saturating_add(1),
            "@in" if signature.args.last().is_some_and(|ty| matches!(ty.kind, Kind::List(..))) => {
                scale(second, 1.0)
            }
            "_==_" => self.library_equality_cost().unwrap_or(traversal(first.min(second))),
            "_!=_" => traversal(first.min(second)),
            "_<_" | "_<=_" | "_>_" | "_>=_" if takes_text(0) => traversal(first.min(second)),
            _ => 1,
        }
    }

    fn library_equality_cost(&self) -> Option<u64> {
        match (&self.type_of(0)?.kind, &self.type_of(1)?.kind) {
            (Kind::Opaque(one), Kind::Opaque(other)) if one == other => Some(match *one {
                type_names::FORMAT => traversal(FORMAT_SIZE),
                type_names::URL => traversal(self.args.get(1)?.size.map_or(1, |size| size.max)),
                _ => 1,
            }),
            _ => None,
        }
    }

    fn size(&self, index: usize) -> Size {
        self.args.get(index).map_or(Size::exactly(0), Estimate::size)
    }

    fn entries(&self, index: usize) -> Option<EntrySizes> {
        self.args.get(index)?.entries
    }

    fn type_of(&self, index: usize) -> Option<&Type> {
        self.typed.operands.get(index).map(|operand| &operand.ty)
    }

    fn literal(&self, index: usize) -> Option<i64> {
        let Node::Constant(Value::Int(value)) = self.typed.operands.get(index)?.expr.kind else {
            return None;
        };
        Some(value)
    }

    /// Returns the argument at `index` if it is an integer literal. A negative one counts as zero.
    fn literal_count(&self, index: usize) -> Option<u64> {
        self.literal(index).map(|value| u64::try_from(value).unwrap_or(0))
    }

    /// Returns the type and the maximum size of the receiver's elements, if it is known to be a list.
    fn element(&self) -> Option<(&Type, u64)> {
        let ty = self.type_of(0)?.parameters().first()?;
        let size = match self.args.first()?.path {
            Path::None => None,
            path => path.join(Step::Value, self.root).size(),
        };
        Some((ty, size.unwrap_or(Size::UNKNOWN).max))
    }

    fn joined_size(&self) -> u64 {
        let count = self.size(0).max;
        let elements = count.saturating_mul(self.element().map_or(0, |(_, size)| size));
        elements.saturating_add(count.saturating_sub(1).saturating_mul(self.size(1).max))
    }

    /// Returns the cost of scanning each element of a list, or a whole string.
    fn scan_cost(&self) -> u64 {
        let count = self.size(0).max;
        match self.element() {
            Some((ty, size)) if is_text_or_bytes(ty) => {
                count.saturating_mul(traversal(size).saturating_add(1))
            }
            Some(_) => count,
            None => traversal(count),
        }
    }
}

fn sized<'t>(cost: u64, size: Size) -> Estimate<'t> {
    Estimate { size: Some(size), ..Estimate::costing(cost) }
}

/// Returns the estimate of building a list of `count` elements, at a cost of `factor` for each.
fn new_list<'t>(count: u64, factor: f64) -> Estimate<'t> {
    Estimate {
        size: Some(Size::exactly(count)),
        ..Estimate::costing(scale(count, factor)).plus(1 + LIST_COST)
    }
}

/// Returns the size of a string after replacing each match of `pattern`.
fn replaced_size(text: Size, pattern: Size, by: Size) -> Size {
    Size::at_most(match pattern.min {
        // An empty pattern matches at every position.
        0 => text.max.saturating_add(1).saturating_mul(by.max).saturating_add(text.max),
        shortest if by.max <= shortest => text.max,
        shortest => text.max.div_ceil(shortest).saturating_mul(by.max),
    })
}

/// Assumes a requirement for every two characters, each with a struct and a list.
fn selector_cost(length: u64) -> u64 {
    let requirements = scale(length, 0.5).saturating_mul(super::STRUCT_COST + LIST_COST);
    requirements.saturating_add(traversal(length)).saturating_add(LIST_COST)
}

fn is_text_or_bytes(ty: &Type) -> bool {
    matches!(ty.kind, Kind::Text | Kind::Bytes)
}

fn two_traversals(size: Size) -> u64 {
    scale(size.max, 2.0 * TRAVERSAL)
}
