//! Tokens whose signature was right. To verify it takes longer than most requests do, and the keys never change; everything else about a
//! token is looked at every time.

use std::collections::HashSet;

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

/// So many digests take half a megabyte; then all are forgotten.
const MOST: usize = 14_000;

#[derive(Debug, Default)]
pub(super) struct Verified(Mutex<HashSet<[u8; 32]>>);

impl Verified {
    pub(super) fn check(&self, token: &str, verify: impl FnOnce() -> bool) -> bool {
        let Ok(key) = <[u8; 32]>::try_from(digest(&SHA256, token.as_bytes()).as_ref()) else {
            return verify();
        };
        let is_known = self.0.lock().contains(&key);
        if is_known || !verify() {
            return is_known;
        }
        let mut known = self.0.lock();
        if known.len() >= MOST {
            known.clear();
        }
        known.insert(key);
        true
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_what_was_right_is_remembered() {
        let verified = super::Verified::default();
        let asked = [("a", false), ("a", false), ("a", true), ("a", false), ("b", false)];
        assert_eq!(
            asked.map(|(token, is_right)| verified.check(token, || is_right)),
            [false, false, true, true, false]
        );
    }
}
