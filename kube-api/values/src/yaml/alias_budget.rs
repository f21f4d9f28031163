//! Limits what aliases add to an input that consists of many texts.

/// Aliases may add `FREE_NODES` nodes and `MAX_GROWTH` times those of the input. Go stops at the same factor.
pub(super) const FREE_NODES: usize = 100_000;
pub(super) const MAX_GROWTH: usize = 100;
/// Beyond `LARGE_NODES` added nodes or `LARGE_BYTES` added bytes, the factor is `MAX_LARGE_GROWTH`. Go lowers
/// its factor too, and further.
const LARGE_NODES: usize = 500_000;
const LARGE_BYTES: usize = 64 << 20;
const MAX_LARGE_GROWTH: usize = 10;
/// The bytes that aliases may add to a request body or configuration file: twice the largest object.
const MAX_SINGLE_DOCUMENT_BYTES: usize = 8 << 20;

/// Counts what aliases have added to an input, including the mappings that merge keys name by an alias.
///
/// A program that keeps the values of several files, or of a file that it has split, parses all of them with one
/// budget. A budget for each would grant every small document the same free expansion again.
#[derive(Debug, Clone, Copy, Default)]
pub struct AliasBudget {
    written_nodes: usize,
    written_bytes: usize,
    added_nodes: usize,
    added_bytes: usize,
    /// Replaces the limit on `added_bytes` that follows from the input's size.
    max_added_bytes: Option<usize>,
}

impl AliasBudget {
    pub(super) fn for_single_document() -> Self {
        Self { max_added_bytes: Some(MAX_SINGLE_DOCUMENT_BYTES), ..Self::default() }
    }

    /// Counts a node that the input spells out, with the bytes of its scalar.
    pub(super) fn count_written(&mut self, bytes: usize) {
        self.written_nodes += 1;
        self.written_bytes += bytes;
    }

    /// Counts an alias of a value with so many nodes and bytes of scalars. The error is the exceeded limit.
    pub(super) fn count_alias(&mut self, nodes: usize, bytes: usize) -> Result<(), AliasLimit> {
        self.count_written(0);
        self.added_nodes = self.added_nodes.saturating_add(nodes);
        self.added_bytes = self.added_bytes.saturating_add(bytes);

        let small = FREE_NODES.saturating_add(self.written_nodes.saturating_mul(MAX_GROWTH));
        let large = LARGE_NODES.saturating_add(self.written_nodes.saturating_mul(MAX_LARGE_GROWTH));
        let max_nodes = small.min(large);
        if self.added_nodes > max_nodes {
            return Err(AliasLimit::Nodes(max_nodes));
        }

        let proportional = LARGE_BYTES.max(self.written_bytes.saturating_mul(MAX_LARGE_GROWTH));
        let max_bytes = self.max_added_bytes.unwrap_or(proportional);
        if self.added_bytes > max_bytes {
            return Err(AliasLimit::Bytes(max_bytes));
        }
        Ok(())
    }
}

/// A limit that aliases have exceeded.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(super) enum AliasLimit {
    #[error("aliases may add {0} nodes to the whole input")]
    Nodes(usize),
    #[error("aliases may add {} MiB to the whole input", .0 >> 20)]
    Bytes(usize),
    #[error("aliases may expand a file to {0} nodes")]
    ExpandedNodes(usize),
}
