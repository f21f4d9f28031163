/// What has happened in a cache since it was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Changes that the store has brought; each is handed on at once.
    pub changes: u64,
    /// How often everything was listed.
    pub lists: u64,
    /// Objects that watches began with.
    pub initial: u64,
    /// Watchers that did not keep up.
    pub cut: u64,
}
