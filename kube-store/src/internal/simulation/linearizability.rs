//! A linearizability checker for the operations on one key, using the Wing and Gong search.

use std::collections::HashSet;

use bytes::Bytes;

use crate::Revision;

/// A key's mod revision and value, or `None` if the key does not exist.
pub(super) type ObservedKeyValue = Option<(Revision, Bytes)>;

/// The effect of an operation on a key, as reported to the client or inferred from the global history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyOperationOutcome {
    /// A read that returned this value.
    Read(ObservedKeyValue),
    /// An unconditional put.
    Wrote(Revision, Bytes),
    /// A successful compare-and-swap. The first revision is the expected mod revision, 0 for a missing key.
    Swapped(Revision, Revision, Bytes),
    /// A failed compare-and-swap: the key's mod revision was not this one.
    SwapFailed(Revision),
    /// A delete of an existing key.
    Deleted(Revision),
    /// A delete that found no key.
    Absent,
}

impl KeyOperationOutcome {
    /// Returns whether the operation changed the key, and so took a revision.
    pub(super) fn is_write(&self) -> bool {
        matches!(self, Self::Wrote(..) | Self::Swapped(..) | Self::Deleted(_))
    }
}

/// The end time of an operation that got no response.
const NO_RESPONSE: u64 = u64::MAX;

/// An operation with its start and end time.
#[derive(Debug, Clone)]
pub(super) struct TimedKeyOperation {
    pub(super) start: u64,
    /// The response time, or [`NO_RESPONSE`].
    pub(super) end: u64,
    pub(super) effect: KeyOperationOutcome,
}

impl TimedKeyOperation {
    /// Creates an operation that got no response, and so may take effect at any time after its start.
    pub(super) fn unanswered(start: u64, effect: KeyOperationOutcome) -> Self {
        Self { start, end: NO_RESPONSE, effect }
    }
}

/// The model of one key: the revision of its last put or delete, and its value if it exists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct KeyModelState {
    changed: Revision,
    value: Option<Bytes>,
}

impl KeyModelState {
    /// Returns the mod revision that clients see, which is 0 for a missing key.
    fn mod_revision(&self) -> Revision {
        if self.value.is_some() { self.changed } else { 0 }
    }

    /// Returns the state after `effect`, or `None` if it is impossible in this state. Revisions must increase.
    fn after(&self, effect: &KeyOperationOutcome) -> Option<Self> {
        if !self.allows(effect) {
            return None;
        }
        Some(match effect {
            KeyOperationOutcome::Wrote(revision, value)
            | KeyOperationOutcome::Swapped(_, revision, value) => {
                Self { changed: *revision, value: Some(value.clone()) }
            }
            KeyOperationOutcome::Deleted(revision) => Self { changed: *revision, value: None },
            KeyOperationOutcome::Read(_)
            | KeyOperationOutcome::SwapFailed(_)
            | KeyOperationOutcome::Absent => self.clone(),
        })
    }

    fn allows(&self, effect: &KeyOperationOutcome) -> bool {
        match effect {
            KeyOperationOutcome::Read(Some((revision, value))) => {
                self.changed == *revision && self.value.as_ref() == Some(value)
            }
            KeyOperationOutcome::Read(None) | KeyOperationOutcome::Absent => self.value.is_none(),
            KeyOperationOutcome::SwapFailed(expected) => *expected != self.mod_revision(),
            KeyOperationOutcome::Wrote(revision, _) => *revision > self.changed,
            KeyOperationOutcome::Swapped(expected, revision, _) => {
                *expected == self.mod_revision() && *revision > self.changed
            }
            KeyOperationOutcome::Deleted(revision) => self.value.is_some() && *revision > self.changed,
        }
    }
}

/// A node of the search: the operations that are linearized so far, and the state that they lead to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct SearchNode {
    /// Whether each operation, by index, is linearized.
    done: Vec<bool>,
    state: KeyModelState,
}

/// Returns whether some sequential order of the operations explains all their results and respects their
/// real-time order.
pub(super) fn is_linearizable(calls: &[TimedKeyOperation]) -> bool {
    let mut visited = HashSet::new();
    let mut stack = vec![SearchNode { done: vec![false; calls.len()], state: KeyModelState::default() }];
    while let Some(node) = stack.pop() {
        let remaining = calls.iter().enumerate().filter(|(index, _)| !node.done[*index]);

        // An operation without a response need not have taken effect, so the search may end without it.
        let first_end = remaining.clone().map(|(_, call)| call.end).min().unwrap_or(NO_RESPONSE);
        if first_end == NO_RESPONSE {
            return true;
        }

        // An operation cannot come next if another remaining one ended before it started.
        let mut candidates: Vec<(usize, KeyModelState)> = remaining
            .filter(|(_, call)| call.start <= first_end)
            .filter_map(|(index, call)| Some((index, node.state.after(&call.effect)?)))
            .collect();

        // An operation that may come next and leaves the key unchanged can be linearized immediately, without
        // branching the search.
        if let Some(no_op) = candidates.iter().position(|(_, state)| *state == node.state) {
            candidates = vec![candidates.swap_remove(no_op)];
        }

        for (index, state) in candidates {
            let mut next = SearchNode { done: node.done.clone(), state };
            next.done[index] = true;
            if visited.insert(next.clone()) {
                stack.push(next);
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(start: u64, end: u64, effect: KeyOperationOutcome) -> TimedKeyOperation {
        TimedKeyOperation { start, end, effect }
    }

    fn saw(revision: Revision) -> KeyOperationOutcome {
        KeyOperationOutcome::Read(Some((revision, Bytes::from(revision.to_string()))))
    }

    fn wrote(revision: Revision) -> KeyOperationOutcome {
        KeyOperationOutcome::Wrote(revision, Bytes::from(revision.to_string()))
    }

    #[test]
    fn linearizability_checker_classifies_known_histories() {
        let cases = [
            ("a read after a write", vec![call(0, 1, wrote(2)), call(2, 3, saw(2))], true),
            (
                "a read during a write",
                vec![call(0, 9, wrote(2)), call(1, 2, KeyOperationOutcome::Read(None))],
                true,
            ),
            ("a stale read", vec![call(0, 1, wrote(2)), call(2, 3, wrote(3)), call(4, 5, saw(2))], false),
            (
                "a read back in time",
                vec![call(0, 9, wrote(2)), call(1, 2, saw(2)), call(3, 4, KeyOperationOutcome::Read(None))],
                false,
            ),
            ("a lost write", vec![call(0, 1, wrote(2)), call(2, 3, KeyOperationOutcome::Read(None))], false),
            (
                "a late delete",
                vec![
                    call(0, 1, wrote(2)),
                    call(0, u64::MAX, KeyOperationOutcome::Deleted(3)),
                    call(5, 6, KeyOperationOutcome::Read(None)),
                ],
                true,
            ),
            (
                "two swaps of one",
                vec![
                    call(0, 9, KeyOperationOutcome::Swapped(0, 2, "2".into())),
                    call(0, 9, KeyOperationOutcome::Swapped(0, 3, "3".into())),
                ],
                false,
            ),
        ];
        for (name, calls, good) in cases {
            assert_eq!(is_linearizable(&calls), good, "{name}");
        }
    }
}
