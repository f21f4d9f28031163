//! What calls may cost, as upstream estimates it: CRDs are refused by these numbers.

use crate::types::{Kind, Type};

/// The longest number, time or address as a string.
const MAX_CONVERTED: u64 = 64;

/// The cost of traversing so many characters once.
pub(crate) fn traversal(size: u64) -> u64 {
    size.div_ceil(10)
}

/// The cost of running a regular expression of one size over a text of another.
pub(crate) fn regex(text: u64, pattern: u64) -> u64 {
    traversal(text.saturating_add(1)).saturating_mul(pattern.div_ceil(4))
}

/// A function or an operator with its arguments, of which the receiver of a method is the first.
pub(crate) struct Call<'c> {
    pub(crate) name: &'c str,
    pub(crate) args: &'c [&'c Type],
    /// Of arguments that are literals: the value of an integer, the size of anything else.
    pub(crate) literals: Vec<Option<u64>>,
}

impl Call<'_> {
    /// What it costs, without its arguments.
    pub(crate) fn cost(&self) -> u64 {
        let (first, second) = (self.size(0), self.size(1));
        match (self.name, self.kind(0)) {
            (".check", _) => 350_000,
            (".fieldSelector" | ".labelSelector", _) => second.saturating_mul(26),
            (".isSorted" | ".sum" | ".min" | ".max" | ".indexOf" | ".lastIndexOf", _) => self.search(),
            ("url" | "jsonpatch.escapeKey" | ".lowerAscii" | ".upperAscii" | ".substring" | ".trim", _)
            | ("cidr" | "isCIDR" | "ip" | "isIP" | "quantity" | "isQuantity" | "semver" | "isSemver", _)
            | (".format" | "strings.quote", _)
            | ("bytes", Kind::Text)
            | ("string", Kind::Bytes) => traversal(first),
            (".replace" | ".split" | "ip.isCanonical", _) => first.div_ceil(5),
            (".join", _) => traversal(self.joined()),
            (".find" | ".findAll" | ".matches", _) => regex(first, second),
            (".contains", _) => traversal(first).saturating_mul(traversal(second)),
            (".startsWith" | ".endsWith", _) => traversal(second),
            (".containsIP", _) => 4 + self.parsing(1),
            (".containsCIDR", _) => 7 + self.parsing(1),
            (".validate", _) => traversal(second).saturating_mul(32),
            ("@in", _) if matches!(self.kind(1), Kind::List(..)) => second,
            ("_+_", Kind::Text | Kind::Bytes) => traversal(first.saturating_add(second)),
            ("_==_" | "_!=_", Kind::Named(_)) => 1,
            ("_==_" | "_!=_", _) | ("_<_" | "_<=_" | "_>_" | "_>=_", Kind::Text | Kind::Bytes) => {
                traversal(first.min(second))
            }
            _ => 1,
        }
    }

    /// The type of its result, with the size where the signature does not tell it.
    pub(crate) fn sized(&self, result: Type) -> Type {
        let first = self.size(0);
        let most = match self.name {
            _ if !matches!(result.kind, Kind::Text | Kind::Bytes | Kind::List(..) | Kind::Dyn) => result.most,
            ".split" | ".findAll" => {
                let count = self.literal(2).map_or(first, |limit| limit.min(first));
                return Type::list(Type::text().at_most(first)).at_most(count);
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
            "lists.range" => self.literal(0).unwrap_or(result.most),
            ".charAt" => 1,
            ".replace" => replaced(first, self.literal(1).unwrap_or(0), self.size(2)),
            ".join" => self.joined(),
            "strings.quote" => first.saturating_mul(2).saturating_add(2),
            "bytes" => first.saturating_mul(4),
            "string" if matches!(self.kind(0), Kind::Text | Kind::Bytes) => first,
            "string" if matches!(self.kind(0), Kind::Dyn) => first.min(MAX_CONVERTED),
            "string" => MAX_CONVERTED,
            "_+_" => first.saturating_add(self.size(1)),
            _ => result.most,
        };
        result.at_most(most)
    }

    fn size(&self, place: usize) -> u64 {
        self.args.get(place).map_or(0, |of| of.most)
    }

    fn kind(&self, place: usize) -> &Kind {
        self.args.get(place).map_or(&Kind::Null, |of| &of.kind)
    }

    fn literal(&self, place: usize) -> Option<u64> {
        self.literals.get(place).copied().flatten()
    }

    /// Parsing an argument that is given as a string.
    fn parsing(&self, place: usize) -> u64 {
        if matches!(self.kind(place), Kind::Text) { traversal(self.size(place)) } else { 0 }
    }

    fn joined(&self) -> u64 {
        let each = if let Kind::List(of, _) = self.kind(0) { of.most } else { 0 };
        let separators = self.size(0).saturating_sub(1).saturating_mul(self.size(1));
        self.size(0).saturating_mul(each).saturating_add(separators)
    }

    /// Looking at each element of a list, or at a text.
    fn search(&self) -> u64 {
        match self.kind(0) {
            Kind::List(of, _) if matches!(of.kind, Kind::Text | Kind::Bytes) => {
                self.size(0).saturating_mul(traversal(of.most).saturating_add(1))
            }
            Kind::List(..) => self.size(0),
            _ => traversal(self.size(0)),
        }
    }
}

/// The size of a text in which each part of at least `shortest` characters is replaced by another.
fn replaced(text: u64, shortest: u64, by: u64) -> u64 {
    match shortest {
        // An empty text is found everywhere.
        0 => text.saturating_add(1).saturating_mul(by).saturating_add(text),
        shortest if by <= shortest => text,
        shortest => text.div_ceil(shortest).saturating_mul(by),
    }
}
