//! Values told by how they differ from a similar one. Most are made by the same few programs, and alone they would hardly shrink.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use lz4_flex::block::{compress_with_dict, decompress_with_dict};

/// Smaller values gain nothing, and larger ones hold a lock for too long.
const SIZES: RangeInclusive<usize> = 256..=32 << 10;
/// Models that are offered to what comes next.
const OFFERED: usize = 64;
/// When what was packed by a model takes so many times the room of a value, that value becomes a model too. It may be a better one, and
/// to try costs little beside the rest.
const RENEWED: usize = 16;

/// Compresses values in memory using similar earlier values as LZ4 dictionaries, as
/// [`Config::pack`](crate::Config::pack) does; meant for caches in front of a store. It retains at most 64 values of up
/// to 32 KiB.
///
/// ```
/// let (mut packer, text) = (kube_store::Packer::default(), "and so on ".repeat(100));
/// let [first, second] = [1, 2].map(|number| format!("{number} {text}").into());
/// assert!(packer.pack(&"/notes/1".into(), &first).is_none());
/// assert_eq!(packer.pack(&"/notes/2".into(), &second).unwrap().unpack(), second);
/// ```
#[doc(alias = "Compressor")]
#[derive(Debug, Default)]
pub struct Packer {
    /// Each with the bytes that were packed by it since a newer one was tried.
    offered: VecDeque<(Arc<Model>, usize)>,
}

/// A value compressed to a third of its size or less.
#[derive(Debug, Clone)]
pub struct Packed {
    pub(crate) bytes: Bytes,
    pub(crate) model: Arc<Model>,
    pub(crate) length: u32,
}

/// A value that others are told by, with its key. It stays until the last of them goes.
#[derive(Debug)]
pub(crate) struct Model {
    key: Bytes,
    value: Bytes,
}

impl Packer {
    /// Compresses a value. Returns `None` for a value under 256 bytes or over 32 KiB, and for one that becomes a
    /// dictionary for later values, which happens if no earlier value is similar, and occasionally otherwise.
    #[doc(alias = "compress")]
    pub fn pack(&mut self, key: &Bytes, value: &Bytes) -> Option<Packed> {
        if !SIZES.contains(&value.len()) {
            return None;
        }
        // Of about its size, so that a value never keeps much more alive than it would take itself.
        let distance = |model: &Model| model.value.len().abs_diff(value.len());
        let alike = self.offered.iter_mut().filter(|(model, _)| distance(model) <= value.len() / 4);
        if let Some((model, spent)) =
            alike.max_by_key(|(model, _)| (model.kinship(key), Reverse(distance(model))))
        {
            if *spent >= RENEWED * value.len() {
                *spent = 0;
            } else if let Some(packed) = model.pack(value) {
                *spent += packed.bytes.len();
                return Some(packed);
            }
        }
        if self.offered.len() == OFFERED {
            self.offered.pop_front();
        }
        self.offered.push_back((Arc::new(Model { key: key.clone(), value: value.clone() }), 0));
        None
    }
}

impl Packed {
    /// Decompresses the value.
    #[doc(alias = "decompress")]
    pub fn unpack(&self) -> Bytes {
        self.model.unpack(&self.bytes, self.length)
    }
}

impl Model {
    /// What was packed has been read back once, so this does not fail.
    pub(crate) fn unpack(&self, packed: &[u8], length: u32) -> Bytes {
        decompress_with_dict(packed, length as usize, &self.value).unwrap_or_default().into()
    }

    fn pack(self: &Arc<Self>, value: &[u8]) -> Option<Packed> {
        let (packed, length) = (compress_with_dict(value, &self.value), value.len().try_into().ok()?);
        let is_good = packed.len() <= value.len() / 3 && self.unpack(&packed, length) == value;
        is_good.then(|| Packed { bytes: Bytes::copy_from_slice(&packed), model: Arc::clone(self), length })
    }

    /// How many folders a key has in common with this one's.
    fn kinship(&self, key: &[u8]) -> usize {
        self.key.iter().zip(key).take_while(|(a, b)| a == b).filter(|(byte, _)| **byte == b'/').count()
    }
}
