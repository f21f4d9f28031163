//! Static cost estimates for function calls. They match upstream's, because CRDs are rejected based on them.

use crate::types::{CelTypeKind, Type};

/// The maximum length of a number, timestamp or IP address converted to a string.
const MAX_CONVERTED: u64 = 64;

/// Returns the cost of traversing `size` characters once.
pub(crate) fn traversal(size: u64) -> u64 {
    size.div_ceil(10)
}

/// Returns the cost of matching a regular expression, from the sizes of the text and the pattern.
pub(crate) fn regex(text: u64, pattern: u64) -> u64 {
    traversal(text.saturating_add(1)).saturating_mul(pattern.div_ceil(4))
}

/// A function or operator call with its argument types. A method's receiver is the first argument.
pub(crate) struct CallCostEstimator<'c> {
    pub(crate) name: &'c str,
    pub(crate) args: &'c [&'c Type],
    /// For each literal argument, its value if it is an integer, and otherwise its size.
    pub(crate) literals: Vec<Option<u64>>,
}

impl CallCostEstimator<'_> {
    /// Returns the cost of the call, excluding the evaluation of its arguments.
    pub(crate) fn cost(&self) -> u64 {
        let first = self.size(0);
        let second = self.size(1);
        match (self.name, self.kind(0)) {
            (".check", _) => 350_000,
            (".fieldSelector" | ".labelSelector", _) => second.saturating_mul(26),
            (".isSorted" | ".sum" | ".min" | ".max" | ".indexOf" | ".lastIndexOf", _) => self.scan_cost(),
            ("url" | "jsonpatch.escapeKey" | ".lowerAscii" | ".upperAscii" | ".substring" | ".trim", _)
            | ("cidr" | "isCIDR" | "ip" | "isIP" | "quantity" | "isQuantity" | "semver" | "isSemver", _)
            | (".format" | "strings.quote", _)
            | ("bytes", CelTypeKind::Text)
            | ("string", CelTypeKind::Bytes) => traversal(first),
            (".replace" | ".split" | "ip.isCanonical", _) => first.div_ceil(5),
            (".join", _) => traversal(self.joined_size()),
            (".find" | ".findAll" | ".matches", _) => regex(first, second),
            (".contains", _) => traversal(first).saturating_mul(traversal(second)),
            (".startsWith" | ".endsWith", _) => traversal(second),
            (".containsIP", _) => 4 + self.parse_cost(1),
            (".containsCIDR", _) => 7 + self.parse_cost(1),
            (".validate", _) => traversal(second).saturating_mul(32),
            ("@in", _) if matches!(self.kind(1), CelTypeKind::List(..)) => second,
            ("_+_", CelTypeKind::Text | CelTypeKind::Bytes) => traversal(first.saturating_add(second)),
            ("_==_" | "_!=_", CelTypeKind::Opaque(_)) => 1,
            ("_==_" | "_!=_", _)
            | ("_<_" | "_<=_" | "_>_" | "_>=_", CelTypeKind::Text | CelTypeKind::Bytes) => {
                traversal(first.min(second))
            }
            _ => 1,
        }
    }

    /// Returns the result type with an estimated maximum size, where the signature gives none.
    pub(crate) fn with_result_size(&self, result: Type) -> Type {
        let first = self.size(0);
        let max_size = match self.name {
            _ if !matches!(
                result.kind,
                CelTypeKind::Text | CelTypeKind::Bytes | CelTypeKind::List(..) | CelTypeKind::Dyn
            ) =>
            {
                result.max_size
            }
            ".split" | ".findAll" => {
                let count = self.literal(2).map_or(first, |limit| limit.min(first));
                return Type::list(Type::text().with_max_size(first)).with_max_size(count);
            }
            "jsonpatch.escapeKey"
            | ".lowerAscii"
            | ".upperAscii"
            | ".substring"
            | ".trim"
            | ".find"
            | "dyn" => first,
            ".distinct" | ".sort" | ".reverse" | ".flatten" => first,
            ".slice" => self.literal(2).unwrap_or(first).saturating_sub(self.literal(1).unwrap_or(0)),
            "lists.range" => self.literal(0).unwrap_or(result.max_size),
            ".charAt" => 1,
            ".replace" => replaced_size(first, self.literal(1).unwrap_or(0), self.size(2)),
            ".join" => self.joined_size(),
            "strings.quote" => first.saturating_mul(2).saturating_add(2),
            "bytes" => first.saturating_mul(4),
            "string" if matches!(self.kind(0), CelTypeKind::Text | CelTypeKind::Bytes) => first,
            "string" if matches!(self.kind(0), CelTypeKind::Dyn) => first.min(MAX_CONVERTED),
            "string" => MAX_CONVERTED,
            "_+_" => first.saturating_add(self.size(1)),
            _ => result.max_size,
        };
        result.with_max_size(max_size)
    }

    fn size(&self, index: usize) -> u64 {
        self.args.get(index).map_or(0, |of| of.max_size)
    }

    fn kind(&self, index: usize) -> &CelTypeKind {
        self.args.get(index).map_or(&CelTypeKind::Null, |of| &of.kind)
    }

    fn literal(&self, index: usize) -> Option<u64> {
        self.literals.get(index).copied().flatten()
    }

    /// Returns the cost of parsing an argument if it is passed as a string.
    fn parse_cost(&self, index: usize) -> u64 {
        if matches!(self.kind(index), CelTypeKind::Text) { traversal(self.size(index)) } else { 0 }
    }

    fn joined_size(&self) -> u64 {
        let each = if let CelTypeKind::List(of, _) = self.kind(0) { of.max_size } else { 0 };
        let separators = self.size(0).saturating_sub(1).saturating_mul(self.size(1));
        self.size(0).saturating_mul(each).saturating_add(separators)
    }

    /// Returns the cost of scanning each element of a list, or a whole string.
    fn scan_cost(&self) -> u64 {
        match self.kind(0) {
            CelTypeKind::List(of, _) if matches!(of.kind, CelTypeKind::Text | CelTypeKind::Bytes) => {
                self.size(0).saturating_mul(traversal(of.max_size).saturating_add(1))
            }
            CelTypeKind::List(..) => self.size(0),
            _ => traversal(self.size(0)),
        }
    }
}

/// Returns the maximum size of a string after replacing each match of at least `shortest` characters.
fn replaced_size(text: u64, shortest: u64, by: u64) -> u64 {
    match shortest {
        // An empty pattern matches at every position.
        0 => text.saturating_add(1).saturating_mul(by).saturating_add(text),
        shortest if by <= shortest => text,
        shortest => text.div_ceil(shortest).saturating_mul(by),
    }
}
