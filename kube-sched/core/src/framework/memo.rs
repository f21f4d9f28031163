//! A per-plugin cache that is shared by consecutively scheduled pods that differ only in name.

use std::any::Any;
use std::fmt;

/// A plugin's cache for one value. It is cleared when a pod is not equivalent to the previous one, or a node's
/// properties change.
#[derive(Default)]
pub struct PluginCache(Option<Box<dyn Any + Send + Sync>>);

impl PluginCache {
    /// The cached value; a default value if the cache is empty or holds another type.
    pub fn get<T: Default + Send + Sync + 'static>(&mut self) -> &mut T {
        let holds_type = self.0.as_ref().is_some_and(|cached| cached.is::<T>());
        if !holds_type {
            self.0 = Some(Box::<T>::default());
        }

        let cached = self.0.as_mut().and_then(|cached| cached.downcast_mut());
        cached.expect("the cache holds a value of type `T`")
    }
}

impl fmt::Debug for PluginCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PluginCache").field(&self.0.is_some()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_cache_resets_when_value_type_changes() {
        let mut memo = PluginCache::default();
        *memo.get::<u32>() += 3;
        assert_eq!(*memo.get::<u32>(), 3);
        assert_eq!(memo.get::<String>(), "");
        assert_eq!(*memo.get::<u32>(), 0);
    }
}
