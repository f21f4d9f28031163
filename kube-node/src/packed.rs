//! Values at rest, as compressed text. It halves the memory of a simulated pod.

use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};
use serde::{Serialize, de::DeserializeOwned};

/// Of a model, so many bytes are kept.
const MODEL: usize = 16 << 10;

/// The text of the first value that was packed with it. Any two pods have most of their words in common.
#[derive(Debug, Default)]
pub(crate) struct Model(OnceLock<Arc<[u8]>>);

/// A `T` as compressed text, with the model's text.
#[derive(Debug)]
pub(crate) struct Packed<T>(Box<[u8]>, Arc<[u8]>, PhantomData<fn() -> T>);

impl Model {
    /// `None` for a value that would not read back: the caller keeps that one as it is.
    pub(crate) fn pack<T: Serialize + DeserializeOwned>(&self, value: &T) -> Option<Packed<T>> {
        let text = serde_json::to_vec(value).ok()?;
        let model = self.0.get_or_init(|| text.get(..MODEL).unwrap_or(&text).into());
        let bytes = compress_prepend_size_with_dict(&text, model)[..].into();
        Some(Packed(bytes, Arc::clone(model), PhantomData)).filter(|packed| packed.decode().is_some())
    }
}

impl<T: DeserializeOwned> Packed<T> {
    pub(crate) fn read(&self) -> T {
        self.decode().expect("`pack` has decoded the same bytes")
    }

    fn decode(&self) -> Option<T> {
        let text = decompress_size_prepended_with_dict(&self.0, &self.1).ok()?;
        serde_json::from_str(str::from_utf8(&text).ok()?).ok()
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }
}
