//! What was answered lately.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// Answers are kept up to this size each, and together, in bytes.
const MAX_ANSWER: usize = 16 * 1024;
const MAX_BYTES: usize = 8 * 1024 * 1024;
/// What an entry costs besides its answer.
const ENTRY: usize = 128;

/// Answers by the hashes of their questions, so that neither tokens nor long questions stay in memory. When there are too many, those that are
/// out of date go, and if that is not enough, all.
#[derive(Debug)]
pub(super) struct Answers<T>(Mutex<Kept<T>>);

#[derive(Debug)]
struct Kept<T> {
    answers: HashMap<[u8; 32], (Instant, usize, T)>,
    bytes: usize,
}

impl<T> Default for Answers<T> {
    fn default() -> Self {
        Self(Mutex::new(Kept { answers: HashMap::new(), bytes: 0 }))
    }
}

impl<T: Clone> Answers<T> {
    pub(super) fn get(&self, question: &[u8]) -> Option<T> {
        let kept = self.0.lock();
        let (end, _, answer) = kept.answers.get(&<[u8; 32]>::from(Sha256::digest(question)))?;
        (Instant::now() < *end).then(|| answer.clone())
    }

    /// Keeps an answer of about this many bytes for some time.
    pub(super) fn put(&self, question: &[u8], answer: T, size: usize, time: Duration) {
        if time.is_zero() || size > MAX_ANSWER {
            return;
        }
        let (now, size) = (Instant::now(), size + ENTRY);
        let mut kept = self.0.lock();
        if kept.bytes + size > MAX_BYTES {
            kept.answers.retain(|_, (end, ..)| now < *end);
            kept.bytes = kept.answers.values().map(|(_, size, _)| size).sum();
        }
        if kept.bytes + size > MAX_BYTES {
            kept.answers.clear();
            kept.bytes = 0;
        }
        let before = kept.answers.insert(Sha256::digest(question).into(), (now + time, size, answer));
        kept.bytes += size;
        kept.bytes -= before.map_or(0, |(_, size, _)| size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answers_are_good_for_a_while() {
        let answers = Answers::default();
        answers.put(b"a", 1, 0, Duration::from_secs(10));
        answers.put(b"b", 2, 0, Duration::ZERO);
        answers.put(b"c", 3, MAX_ANSWER + 1, Duration::from_secs(10));
        assert_eq!([b"a", b"b", b"c"].map(|question| answers.get(question)), [Some(1), None, None]);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(answers.get(b"a"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn there_are_never_too_many() {
        let answers = Answers::default();
        let many = u32::try_from(3 * MAX_BYTES / MAX_ANSWER).unwrap();
        for question in 0..many {
            answers.put(&question.to_be_bytes(), question, MAX_ANSWER, Duration::from_secs(10));
            answers.put(&question.to_be_bytes(), question, MAX_ANSWER, Duration::from_secs(10));
            let kept = answers.0.lock();
            assert!(kept.bytes <= MAX_BYTES && kept.bytes == kept.answers.len() * (MAX_ANSWER + ENTRY));
        }
        assert_eq!(answers.get(&(many - 1).to_be_bytes()), Some(many - 1));
    }
}
