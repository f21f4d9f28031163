//! Stores rarely used values, such as idle pods, as compressed JSON. This halves the memory use of a simulated pod.

use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};
use serde::{Serialize, de::DeserializeOwned};

/// The maximum size of the compression dictionary in bytes.
const MAX_DICTIONARY_BYTES: usize = 16 << 10;

/// A compression dictionary: the JSON of the first value compressed with it. Any two pods share most of their JSON.
#[derive(Debug, Default)]
pub(crate) struct CompressionDictionary(OnceLock<Arc<[u8]>>);

/// A `T` stored as compressed JSON, with the dictionary needed to decompress it.
#[derive(Debug)]
pub(crate) struct CompressedJson<T> {
    bytes: Box<[u8]>,
    dictionary: Arc<[u8]>,
    value_type: PhantomData<fn() -> T>,
}

impl CompressionDictionary {
    /// Compresses a value. Returns `None` if it would not deserialize again, in which case the caller keeps
    /// it uncompressed.
    pub(crate) fn pack<T: Serialize + DeserializeOwned>(&self, value: &T) -> Option<CompressedJson<T>> {
        let text = serde_json::to_vec(value).ok()?;
        let dictionary = self.0.get_or_init(|| text.get(..MAX_DICTIONARY_BYTES).unwrap_or(&text).into());
        let packed = CompressedJson::<T> {
            bytes: compress_prepend_size_with_dict(&text, dictionary).as_slice().into(),
            dictionary: Arc::clone(dictionary),
            value_type: PhantomData,
        };

        // Deserializing has a limit on nesting that serializing does not have.
        let round_trips = packed.decode().is_some();
        round_trips.then_some(packed)
    }
}

impl<T: DeserializeOwned> CompressedJson<T> {
    pub(crate) fn unpack(&self) -> T {
        self.decode().expect("`pack` has decoded the same bytes")
    }

    fn decode(&self) -> Option<T> {
        let text = decompress_size_prepended_with_dict(&self.bytes, &self.dictionary).ok()?;
        serde_json::from_str(str::from_utf8(&text).ok()?).ok()
    }

    #[cfg(test)]
    pub(crate) fn compressed_len(&self) -> usize {
        self.bytes.len()
    }
}
