/// The sum of all allocations may be this multiple of the memory limit. It measures work without a clock.
const MAX_TURNOVER: u64 = 16;

/// A parser's properties, and the inputs from which mutation starts.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    /// The name for `run.sh`.
    pub name: &'static str,
    /// Panics if a property does not hold, and returns whether the parser accepted the input.
    pub check: fn(&[u8]) -> bool,
    /// Returns inputs that the parser accepts.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The heap bytes that `check` may hold at once, for an input of a few KiB.
    pub max_memory: u64,
}

impl Target {
    /// Checks one input within the memory limit, and returns whether the parser accepted it.
    pub fn run(&self, input: &[u8]) -> bool {
        within_memory(self.max_memory, || (self.check)(input))
    }
}

/// Runs `work`, and panics if this thread held more than `limit` bytes for it, or allocated a multiple of that.
pub fn within_memory<T>(limit: u64, work: impl FnOnce() -> T) -> T {
    let mut result = None;
    let used = allocation_counter::measure(|| result = Some(work()));
    assert!(used.bytes_max <= limit, "held {} bytes", used.bytes_max);
    assert!(used.bytes_total <= MAX_TURNOVER * limit, "allocated {} bytes in total", used.bytes_total);
    result.expect("the work has run")
}

pub(crate) fn split_seeds(text: &str, separator: &str) -> Vec<Vec<u8>> {
    text.split_terminator(separator).map(Into::into).collect()
}
