//! Shuffle sharding: who uses which queues.

/// More than so many cards would take more bits than a hash has.
pub(super) const MOST: usize = 20;

/// So many different queues, chosen by a hash, in ascending order; the number says how many of the array count. Two flows have few queues
/// in common, so that one which fills all of its own leaves room for the other.
pub(super) fn deal(mut hash: u64, queues: usize, hand: usize) -> ([usize; MOST], usize) {
    let count = hand.min(queues).min(MOST);
    let mut dealt = [usize::MAX; MOST];
    for at in 0..count {
        let left = (queues - at) as u64;
        let mut card = usize::try_from(hash % left).unwrap_or_default();
        hash /= left;
        // The card is one of those that are left: those dealt before it in the deck are passed over.
        let mut place = 0;
        while let Some(before) = dealt.get(place).filter(|before| **before <= card) {
            debug_assert!(*before < queues);
            card += 1;
            place += 1;
        }
        dealt.copy_within(place..at, place + 1);
        if let Some(slot) = dealt.get_mut(place) {
            *slot = card;
        }
    }
    (dealt, count)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_hand_is_dealt_equally_often() {
        let mut hands = BTreeSet::new();
        for hash in 0..6 * 5 * 4 {
            let (hand, count) = deal(hash, 6, 3);
            let hand = hand[..count].to_vec();
            assert!(hand.windows(2).all(|pair| pair[0] < pair[1]) && hand[2] < 6, "{hand:?}");
            hands.insert(hand);
        }
        assert_eq!(hands.len(), 20, "all ways to choose 3 out of 6");
        assert_eq!(deal(7, 1, 1), deal(8, 1, 1));
        assert_eq!(deal(u64::MAX, 128, 8).1, 8);
        assert_eq!(deal(9, 3, 8).1, 3);
    }
}
