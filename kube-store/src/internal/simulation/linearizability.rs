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

/// An operation with its start and end time.
#[derive(Debug, Clone)]
pub(super) struct TimedKeyOperation {
    pub(super) start: u64,
    /// The response time, or `u64::MAX` if there was no response.
    pub(super) end: u64,
    pub(super) effect: KeyOperationOutcome,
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
        let change = |changed: Revision, value: Option<&Bytes>| {
            (changed > self.changed).then(|| Self { changed, value: value.cloned() })
        };
        let stay = |fits: bool| fits.then(|| self.clone());
        match effect {
            KeyOperationOutcome::Read(Some((revision, value))) => {
                stay(self.changed == *revision && self.value.as_ref() == Some(value))
            }
            KeyOperationOutcome::Read(None) | KeyOperationOutcome::Absent => stay(self.value.is_none()),
            KeyOperationOutcome::SwapFailed(expected) => stay(*expected != self.mod_revision()),
            KeyOperationOutcome::Wrote(revision, value) => change(*revision, Some(value)),
            KeyOperationOutcome::Swapped(old, revision, value) if *old == self.mod_revision() => {
                change(*revision, Some(value))
            }
            KeyOperationOutcome::Swapped(..) => None,
            KeyOperationOutcome::Deleted(revision) => {
                self.value.as_ref().and_then(|_| change(*revision, None))
            }
        }
    }
}

/// Returns whether some sequential order of the operations explains all their results and respects their
/// real-time order.
pub(super) fn is_linearizable(calls: &[TimedKeyOperation]) -> bool {
    let mut visited = HashSet::new();
    let mut stack = vec![(vec![false; calls.len()], KeyModelState::default())];
    while let Some((done, state)) = stack.pop() {
        let remaining = || calls.iter().enumerate().filter(|(at, _)| done.get(*at) == Some(&false));
        let first_end = remaining().map(|(_, call)| call.end).min().unwrap_or(u64::MAX);
        if first_end == u64::MAX {
            return true;
        }
        let mut next: Vec<(usize, KeyModelState)> = remaining()
            .filter(|(_, call)| call.start <= first_end)
            .filter_map(|(at, call)| state.after(&call.effect).map(|after| (at, after)))
            .collect();
        // An operation that may come next and leaves the key unchanged can be linearized immediately, without
        // branching the search.
        if let Some(no_op) = next.iter().position(|(_, after)| *after == state) {
            next = vec![next.swap_remove(no_op)];
        }
        for (at, after) in next {
            let mut done = done.clone();
            if let Some(flag) = done.get_mut(at) {
                *flag = true;
            }
            if visited.insert((done.clone(), after.clone())) {
                stack.push((done, after));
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
