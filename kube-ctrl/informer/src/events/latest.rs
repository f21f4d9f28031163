//! A bounded map.

use std::collections::HashMap;

/// How many values are kept at most.
const MOST: usize = 4096;

/// Values by number. Where there are too many, the quarter goes that nobody has asked for the longest.
#[derive(Debug, Default)]
pub(super) struct Latest<V> {
    /// Each with the turn at which it was asked for.
    values: HashMap<u64, (u64, V)>,
    turn: u64,
}

impl<V: Default> Latest<V> {
    /// The value of a key, a new one if there is none.
    pub(super) fn at(&mut self, key: u64) -> &mut V {
        if self.values.len() >= MOST && !self.values.contains_key(&key) {
            let mut turns: Vec<u64> = self.values.values().map(|(turn, _)| *turn).collect();
            let first = *turns.select_nth_unstable(MOST / 4).1;
            self.values.retain(|_, (turn, _)| *turn >= first);
        }
        self.turn += 1;
        let (turn, value) = self.values.entry(key).or_default();
        *turn = self.turn;
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_stay_that_are_asked_for() {
        let mut latest = Latest::<bool>::default();
        *latest.at(u64::MAX) = true;
        for key in 0..3 * MOST as u64 {
            *latest.at(key) = true;
            assert!(*latest.at(u64::MAX) && latest.values.len() <= MOST);
        }
        assert!(*latest.at(5 * MOST as u64 / 2) && !*latest.at(0));
    }
}
