//! DRA device selectors: Common Expression Language (CEL) expressions that match devices.
//!
//! Expressions are evaluated by [`kube_api_cel`], which does not type-check at compile time. Errors that
//! upstream finds when compiling, such as adding a string and a number, are found here during evaluation. To
//! use another implementation, see [`SelectorCompiler`].

mod compile;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::snapshot::DeviceFacts;

/// The maximum length of a selector expression in bytes, as in upstream.
pub const MAX_SELECTOR_LENGTH: usize = 10 * 1024;
/// The CEL cost limit of one expression for one device, as upstream.
pub const MAX_SELECTOR_COST: u64 = kube_api_cel::MAX_COST;
/// The capacity of the compiled selector cache. A cluster has only a few distinct expressions.
const MAX_CACHED_SELECTORS: usize = 256;

/// A compiled CEL device selector.
///
/// ```
/// # use kube_sched_core as kube_sched;
/// use kube_sched::plugins::DeviceSelector;
/// use kube_sched::snapshot::DeviceFacts;
///
/// #[derive(Debug)]
/// struct DriverIs(&'static str);
///
/// impl DeviceSelector for DriverIs {
///     fn matches(&self, device: &DeviceFacts, budget: &mut u64) -> Result<bool, String> {
///         *budget = budget.checked_sub(1).ok_or("cost limit exceeded")?;
///         Ok(&*device.driver == self.0)
///     }
/// }
///
/// let driver = "gpu.example.com";
/// let gpu = DeviceFacts { driver: driver.into(), attributes: Default::default(), capacity: Default::default() };
/// let mut budget = 1;
/// assert_eq!(DriverIs(driver).matches(&gpu, &mut budget), Ok(true));
/// assert!(DriverIs(driver).matches(&gpu, &mut budget).is_err());
/// ```
pub trait DeviceSelector: Debug + Send + Sync {
    /// Whether a device matches. Subtracts the cost from `budget`, and stops evaluating if that is exhausted; no
    /// evaluation costs more than [`MAX_SELECTOR_COST`]. Must depend only on the device.
    ///
    /// # Errors
    /// The CEL error message, when evaluation fails for the device or exceeds the cost limit.
    fn matches(&self, device: &DeviceFacts, budget: &mut u64) -> Result<bool, String>;
}

/// Compiles CEL expressions into device selectors.
///
/// This compiler sets a lower limit on the length of expressions:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// use kube_sched::framework::Registry;
/// use kube_sched::plugins::{BuiltinSelectors, DeviceSelector, DynamicResources, SelectorCompiler};
///
/// #[derive(Debug)]
/// struct ShortSelectors;
///
/// impl SelectorCompiler for ShortSelectors {
///     fn compile(&self, expression: &str) -> Result<Arc<dyn DeviceSelector>, String> {
///         if expression.len() > 200 {
///             return Err("the selector is too long".to_owned());
///         }
///         BuiltinSelectors.compile(expression)
///     }
/// }
///
/// assert!(ShortSelectors.compile("device.driver == 'gpu.example.com'").is_ok());
/// assert!(ShortSelectors.compile(&["true"; 50].join(" && ")).is_err());
///
/// let mut registry = Registry::default();
/// registry.register(DynamicResources::NAME, |args| {
///     Ok(Arc::new(DynamicResources::from_args(args)?.with_selectors(Arc::new(ShortSelectors))))
/// });
/// ```
pub trait SelectorCompiler: Debug + Send + Sync {
    /// Compiles an expression of [`MAX_SELECTOR_LENGTH`] bytes at most.
    ///
    /// # Errors
    /// The CEL error message, when the expression is malformed.
    fn compile(&self, expression: &str) -> Result<Arc<dyn DeviceSelector>, String>;
}

/// The built-in CEL compiler for device selectors.
#[derive(Debug, Clone, Copy, Default)]
pub struct BuiltinSelectors;

impl SelectorCompiler for BuiltinSelectors {
    fn compile(&self, expression: &str) -> Result<Arc<dyn DeviceSelector>, String> {
        let program = compile::compile(expression).map_err(|error| format!("compilation failed: {error}"))?;
        Ok(Arc::new(program))
    }
}

/// A compiled selector, or its compilation error.
pub(super) type CompiledSelector = Result<Arc<dyn DeviceSelector>, Arc<str>>;

/// A cache of compiled selectors, keyed by expression.
#[derive(Debug)]
pub(super) struct SelectorCache {
    compiler: Arc<dyn SelectorCompiler>,
    cache: Mutex<HashMap<String, CompiledSelector>>,
}

impl SelectorCache {
    pub(super) fn new(compiler: Arc<dyn SelectorCompiler>) -> Self {
        Self { compiler, cache: Mutex::default() }
    }

    pub(super) fn get(&self, expression: &str) -> CompiledSelector {
        if expression.len() > MAX_SELECTOR_LENGTH {
            return Err(format!("expression is longer than {MAX_SELECTOR_LENGTH} bytes").into());
        }
        let mut cache = self.cache.lock();
        if let Some(compiled) = cache.get(expression) {
            return compiled.clone();
        }
        let compiled = self.compiler.compile(expression).map_err(Arc::from);
        if cache.len() >= MAX_CACHED_SELECTORS {
            // Clear the full selector cache to bound its memory: a stream of new expressions then only costs
            // recompilation.
            cache.clear();
        }
        cache.insert(expression.to_owned(), compiled.clone());
        compiled
    }
}
