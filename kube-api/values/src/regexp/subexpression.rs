//! A parsed regex subexpression, with the size, height and repeat count that the limits apply to.

use regex_syntax::hir::{Capture, Class, ClassUnicode, Hir, HirKind, Look, Repetition};

use super::cursor::RepeatBounds;

pub(super) const TOO_LARGE: &str = "expression too large";
/// The maximum number of characters and operators, with counted repetitions expanded.
pub(super) const MAX_SIZE: usize = 200_000;
/// The maximum height of the syntax tree, limited because automata are built recursively.
pub(super) const MAX_HEIGHT: usize = 250;
/// The maximum repetition count. The counts of nested repetitions are multiplied.
pub(super) const MAX_REPEAT: u32 = 1000;

pub(super) struct Subexpression {
    pub(super) hir: Hir,
    pub(super) size: usize,
    pub(super) height: usize,
    /// The largest product of nested repetition counts.
    pub(super) repeat_count: u32,
}

impl Subexpression {
    fn leaf(hir: Hir) -> Self {
        Self { hir, size: 1, height: 1, repeat_count: 1 }
    }

    pub(super) fn class(class: ClassUnicode) -> Self {
        Self::leaf(Hir::class(Class::Unicode(class)))
    }

    pub(super) fn look(look: Look) -> Self {
        Self::leaf(Hir::look(look))
    }

    /// A concatenation or an alternation.
    pub(super) fn join(parts: Vec<Self>, join: fn(Vec<Hir>) -> Hir) -> Self {
        // Joining a single part would copy it once for each enclosing group.
        let parts = match <[Self; 1]>::try_from(parts) {
            Ok([only]) => return only,
            Err(parts) => parts,
        };

        let size = parts.iter().fold(0_usize, |sum, part| sum.saturating_add(part.size)).max(1);
        let height = parts.iter().map(|part| part.height).max().unwrap_or(0) + 1;
        let repeat_count = parts.iter().map(|part| part.repeat_count).max().unwrap_or(1);
        let hir = join(parts.into_iter().map(|part| part.hir).collect());
        Self { hir, size, height, repeat_count }
    }

    pub(super) fn captured(self, index: u32) -> Self {
        let hir = Hir::capture(Capture { index, name: None, sub: Box::new(self.hir) });
        Self {
            hir,
            size: self.size.saturating_add(2),
            height: self.height + 1,
            repeat_count: self.repeat_count,
        }
    }

    pub(super) fn repeated(self, bounds: RepeatBounds, greedy: bool) -> Self {
        let RepeatBounds { min, max } = bounds;
        let times = max.unwrap_or(min).max(1);
        let size = self.size.saturating_add(1).saturating_mul(usize::try_from(times).unwrap_or(usize::MAX));
        let repeat = if max == Some(0) { 1 } else { self.repeat_count.saturating_mul(times) };
        let hir = Hir::repetition(Repetition { min, max, greedy, sub: Box::new(self.hir) });
        Self { hir, size, height: self.height + 1, repeat_count: repeat }
    }
}

/// Returns the size that classes with many ranges add to the automaton, beyond their one unit.
pub(super) fn large_classes_size(hir: &Hir) -> usize {
    const RANGES_PER_UNIT: usize = 16;
    match hir.kind() {
        HirKind::Class(Class::Unicode(class)) => class.ranges().len() / RANGES_PER_UNIT,
        HirKind::Repetition(Repetition { min, max, sub, .. }) => {
            large_classes_size(sub).saturating_mul(max.unwrap_or(*min).max(1) as usize)
        }
        kind => kind.subs().iter().map(large_classes_size).fold(0, usize::saturating_add),
    }
}
