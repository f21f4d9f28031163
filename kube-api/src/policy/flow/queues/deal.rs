//! Shuffle sharding: assigns queues to flows.

/// The maximum hand size. A larger hand would need more bits than the hash has.
const MAX_HAND_SIZE: usize = 20;

/// The queues that one flow may use. Each request is dealt a hand, so it is stored without an allocation.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Hand {
    cards: [usize; MAX_HAND_SIZE],
    len: usize,
}

impl Hand {
    /// Returns the distinct queue indices, in ascending order.
    pub(super) fn queues(&self) -> &[usize] {
        &self.cards[..self.len]
    }
}

/// Deals a hand from a flow's hash. Two flows share few queues, so a flow that fills its own queues leaves room for
/// the other.
pub(super) fn deal(mut hash: u64, queues: usize, hand_size: usize) -> Hand {
    let len = hand_size.min(queues).min(MAX_HAND_SIZE);
    let mut cards = [0; MAX_HAND_SIZE];
    for dealt in 0..len {
        let remaining = (queues - dealt) as u64;
        let mut card = usize::try_from(hash % remaining).unwrap_or_default();
        hash /= remaining;

        // `card` indexes the remaining cards, so skip over those already dealt.
        let mut position = 0;
        while position < dealt && cards[position] <= card {
            card += 1;
            position += 1;
        }
        debug_assert!(card < queues);

        // The skipping above relies on a sorted hand.
        cards.copy_within(position..dealt, position + 1);
        cards[position] = card;
    }
    Hand { cards, len }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn shuffle_sharding_deals_every_possible_hand() {
        let mut hands = BTreeSet::new();
        for hash in 0..6 * 5 * 4 {
            let hand = deal(hash, 6, 3).queues().to_vec();
            assert!(hand.windows(2).all(|pair| pair[0] < pair[1]) && hand[2] < 6, "{hand:?}");
            hands.insert(hand);
        }
        assert_eq!(hands.len(), 20, "all ways to choose 3 out of 6");
        assert_eq!(deal(7, 1, 1), deal(8, 1, 1));
        assert_eq!(deal(u64::MAX, 128, 8).queues().len(), 8);
        assert_eq!(deal(9, 3, 8).queues().len(), 3);
    }
}
