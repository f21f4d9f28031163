//! Changes as those read them who do not read JSON.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;

use super::Format;
use crate::cache::{ChangeKind, Entry};
use crate::request::Form;

/// What the objects in it may have together, in bytes of JSON.
const BUDGET: usize = 4 * 1024 * 1024;

/// The latest changes in formats that the watch cache does not hold. Whoever asks first encodes one, and all others share its bytes.
#[derive(Debug, Default)]
pub struct Frames(Mutex<Recent>);

/// Which version of an object, by its address, and how it is reported.
type Key = (usize, ChangeKind, Form, Format);

#[derive(Debug, Default)]
struct Recent {
    frames: HashMap<Key, Arc<Frame>>,
    order: VecDeque<Key>,
    bytes: usize,
}

#[derive(Debug)]
struct Frame {
    /// Keeps the address from being another object's.
    entry: Arc<Entry>,
    encoded: OnceLock<Option<Bytes>>,
}

impl Frames {
    /// What is kept, in bytes of JSON.
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// The frame of a change, made by `encode` if nobody did lately.
    pub fn get(
        &self,
        entry: &Arc<Entry>,
        change: ChangeKind,
        (form, format): (Form, Format),
        encode: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Bytes> {
        let key = (Arc::as_ptr(entry).addr(), change, form, format);
        let frame = self.0.lock().frame(key, entry);
        frame.encoded.get_or_init(encode).clone()
    }
}

impl Recent {
    fn frame(&mut self, key: Key, entry: &Arc<Entry>) -> Arc<Frame> {
        if let Some(frame) = self.frames.get(&key) {
            return Arc::clone(frame);
        }
        let frame = Arc::new(Frame { entry: Arc::clone(entry), encoded: OnceLock::new() });
        self.frames.insert(key, Arc::clone(&frame));
        self.order.push_back(key);
        self.bytes += entry.size();
        while self.bytes > BUDGET {
            let Some(old) = self.order.pop_front().and_then(|key| self.frames.remove(&key)) else { break };
            self.bytes = self.bytes.saturating_sub(old.entry.size());
        }
        frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_kinds::kinds::Kinds;

    fn entry(size: usize) -> Arc<Entry> {
        let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
        let stored = format!(r#"{{"metadata":{{"name":"a"}},"data":{{"a":"{}"}}}}"#, "x".repeat(size));
        Arc::new(Entry::new(kind, "/a".into(), stored.into(), 1).unwrap())
    }

    #[test]
    fn a_change_is_encoded_once_until_others_take_its_place() {
        let (frames, form) = (Frames::default(), (Form::Object, Format::Protobuf));
        let get = |entry: &Arc<Entry>, change, says: &'static str| {
            frames.get(entry, change, form, || Some(says.into())).unwrap()
        };
        let first = entry(1);
        assert_eq!(get(&first, ChangeKind::Added, "one"), "one");
        assert_eq!(get(&first, ChangeKind::Added, "two"), "one");
        assert_eq!(get(&first, ChangeKind::Deleted, "gone"), "gone");
        for _ in 0..9 {
            get(&entry(BUDGET / 8), ChangeKind::Added, "other");
        }
        assert!(frames.0.lock().bytes <= BUDGET);
        assert_eq!(get(&first, ChangeKind::Added, "two"), "two");
        // One that is too large for it is not kept.
        get(&entry(2 * BUDGET), ChangeKind::Added, "large");
        let recent = frames.0.lock();
        assert_eq!((recent.bytes, recent.frames.len()), (0, 0));
    }
}
