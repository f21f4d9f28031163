//! Device selectors: expressions in the Common Expression Language (CEL) that say which devices suit.
//!
//! The language is [`kube_api_cel`]'s; types are not checked before a device is looked at, so that what upstream finds when it compiles, such as
//! a sum of a text and a number, is found here when the expression is evaluated. Another implementation can be put in its place: see
//! [`SelectorCompiler`].

mod compile;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::snapshot::DeviceFacts;

/// Longest expression, in bytes, as upstream.
pub const MAX_SELECTOR_LENGTH: usize = 10 * 1024;
/// The CEL cost limit of one expression for one device, as upstream.
pub const MAX_SELECTOR_COST: u64 = kube_api_cel::MAX_COST;
/// Expressions that are kept compiled. A cluster has a handful.
const MAX_KEPT: usize = 256;

/// A compiled CEL device selector.
pub trait DeviceSelector: Debug + Send + Sync {
    /// Whether a device matches. Subtracts the cost from `budget`, and stops evaluating if that is exhausted; no
    /// evaluation costs more than [`MAX_SELECTOR_COST`]. Must depend only on the device.
    ///
    /// # Errors
    /// The CEL error message, when evaluation fails for the device or exceeds the cost limit.
    fn matches(&self, device: &DeviceFacts, budget: &mut u64) -> Result<bool, String>;
}

/// Compiles CEL expressions into device selectors.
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

/// A selector, or why there is none.
pub(super) type Compiled = Result<Arc<dyn DeviceSelector>, Arc<str>>;

/// Selectors by their text, each compiled once.
#[derive(Debug)]
pub(super) struct Selectors {
    compiler: Arc<dyn SelectorCompiler>,
    kept: Mutex<HashMap<String, Compiled>>,
}

impl Selectors {
    pub(super) fn new(compiler: Arc<dyn SelectorCompiler>) -> Self {
        Self { compiler, kept: Mutex::default() }
    }

    pub(super) fn get(&self, expression: &str) -> Compiled {
        if expression.len() > MAX_SELECTOR_LENGTH {
            return Err(format!("expression is longer than {MAX_SELECTOR_LENGTH} bytes").into());
        }
        let mut kept = self.kept.lock();
        if let Some(compiled) = kept.get(expression) {
            return compiled.clone();
        }
        let compiled = self.compiler.compile(expression).map_err(Arc::from);
        if kept.len() >= MAX_KEPT {
            // Users who make up ever new expressions pay with compilations, not with memory.
            kept.clear();
        }
        kept.insert(expression.to_owned(), compiled.clone());
        compiled
    }
}
