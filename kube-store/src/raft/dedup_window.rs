//! Deduplicates forwarded proposals, so that a leader accepts each only once however often it is retransmitted.

use std::collections::{BTreeMap, BTreeSet};

use super::command::RequestId;

/// The number of request numbers tracked individually per member. Older numbers all count as accepted.
const MAX_TRACKED_REQUESTS: usize = 4096;

/// The forwarded proposals accepted in one term. Proposals for other terms are never accepted, so they need
/// no tracking.
#[derive(Debug, Default)]
pub(super) struct ProposalDedupWindow {
    term: u64,
    origins: BTreeMap<(u64, u64), AcceptedRequestNumbers>,
}

/// The request numbers accepted from one run of one member's process.
#[derive(Debug, Default)]
struct AcceptedRequestNumbers {
    /// The highest request number that counts as accepted without being tracked individually. All lower
    /// numbers count as accepted too.
    floor: u64,
    accepted: BTreeSet<u64>,
}

impl ProposalDedupWindow {
    /// Returns whether the proposal was, or may have been, accepted in `term`.
    pub(super) fn contains(&self, term: u64, request: RequestId) -> bool {
        let origin = self.origins.get(&(request.member, request.nonce));
        self.term == term
            && origin.is_some_and(|origin| {
                request.number <= origin.floor || origin.accepted.contains(&request.number)
            })
    }

    /// Returns whether the accepted proposals of `term` are still tracked. Earlier terms are forgotten.
    pub(super) fn tracks_term(&self, term: u64) -> bool {
        term >= self.term
    }

    pub(super) fn add(&mut self, term: u64, request: RequestId) {
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        let origin = self.origins.entry((request.member, request.nonce)).or_default();
        origin.accepted.insert(request.number);
        if origin.accepted.len() > MAX_TRACKED_REQUESTS
            && let Some(first) = origin.accepted.pop_first()
        {
            origin.floor = first;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(nonce: u64, number: u64) -> RequestId {
        RequestId { member: 1, nonce, number }
    }

    #[test]
    fn dedup_window_detects_duplicate_proposals_within_term() {
        let mut window = ProposalDedupWindow::default();
        assert!(!window.contains(5, request(7, 1)));
        window.add(5, request(7, 1));
        assert!(window.contains(5, request(7, 1)));
        assert!(!window.contains(5, request(7, 2)));
        for number in 1..=MAX_TRACKED_REQUESTS as u64 + 10 {
            window.add(5, request(8, number));
        }
        assert!(window.contains(5, request(7, 1)));
        assert!(window.contains(5, request(8, 1)), "what is forgotten counts as taken");
        assert!(!window.contains(5, request(8, MAX_TRACKED_REQUESTS as u64 + 11)));
        window.add(6, request(8, 1));
        assert!(!window.contains(6, request(7, 1)), "a new term begins anew");
        assert!(window.tracks_term(6) && !window.tracks_term(5));
    }
}
