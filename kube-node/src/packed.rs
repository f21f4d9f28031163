//! Values at rest, as compressed text.

use std::sync::{Arc, OnceLock};

use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};
use serde::{Serialize, de::DeserializeOwned};

/// Of a model, so many bytes are kept.
const MODEL: usize = 16 << 10;

/// The text of the first value that was packed with it. Any two pods, or their labels, have most of their words in common.
#[derive(Debug, Default)]
pub(crate) struct Model(OnceLock<Arc<[u8]>>);

/// A value's text, compressed, and the model's.
#[derive(Debug)]
pub(crate) struct Packed(Box<[u8]>, Arc<[u8]>);

impl Model {
    pub(crate) fn pack(&self, value: &impl Serialize) -> Option<Packed> {
        let text = serde_json::to_vec(value).ok()?;
        let model = self.0.get_or_init(|| text.get(..MODEL).unwrap_or(&text).into());
        Some(Packed(compress_prepend_size_with_dict(&text, model)[..].into(), Arc::clone(model)))
    }
}

impl Packed {
    /// What a value has been written as reads as one.
    pub(crate) fn read<T: DeserializeOwned + Default>(&self) -> T {
        let text = decompress_size_prepended_with_dict(&self.0, &self.1).unwrap_or_default();
        serde_json::from_str(&String::from_utf8_lossy(&text)).unwrap_or_default()
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }
}
