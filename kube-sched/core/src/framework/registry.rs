//! The registry of plugin factories, by plugin name.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use super::Plugin;
use super::plugin::{NO_EXTENSION_POINT, has_extension_point};
use crate::Error;

/// Arguments of a plugin, as in `pluginConfig[].args`; `Null` when there are none.
pub(crate) type PluginArgs = Value;

type PluginFactoryFn = Arc<dyn Fn(&PluginArgs) -> Result<Arc<dyn Plugin>, Error> + Send + Sync>;

/// The plugins that profiles can enable. [`Registry::default`] contains the in-tree plugins.
///
/// ```
/// # use kube_sched_core as kube_sched;
/// use std::sync::Arc;
/// use kube_sched::framework::{Cycle, Filter, NodeFilter, Plugin, Registry, Status};
/// use kube_sched::snapshot::NodeView;
///
/// /// Keeps every pod off nodes whose name does not begin with `blue-`.
/// #[derive(Debug)]
/// struct Blue;
///
/// impl Plugin for Blue {
///     fn name(&self) -> &'static str { "Blue" }
///     kube_sched::takes_part!();
/// }
/// impl Filter for Blue {
///     fn compile<'a>(&'a self, _: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> { Some(Box::new(Self)) }
/// }
/// impl NodeFilter for Blue {
///     fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
///         if node.name().starts_with("blue-") { Ok(()) } else { Err(Status::unresolvable("node(s) were not blue")) }
///     }
/// }
///
/// let mut registry = Registry::default();
/// registry.register("Blue", |_| Ok(Arc::new(Blue)));
/// assert!(registry.build("Blue", &serde_json::Value::Null).is_ok());
/// ```
#[derive(Clone)]
pub struct Registry {
    factories: BTreeMap<String, PluginFactoryFn>,
}

impl Registry {
    /// A registry without plugins.
    #[must_use]
    pub fn empty() -> Self {
        Self { factories: BTreeMap::new() }
    }

    /// Registers a plugin factory, replacing any with the same name. It gets the plugin's `pluginConfig[].args`, or
    /// `Null` if there are none.
    pub fn register<F>(&mut self, name: impl Into<String>, factory: F)
    where
        F: Fn(&Value) -> Result<Arc<dyn Plugin>, Error> + Send + Sync + 'static,
    {
        self.factories.insert(name.into(), Arc::new(factory));
    }

    /// Whether a plugin called `name` is registered.
    #[must_use]
    pub fn knows(&self, name: &str) -> bool {
        self.factories.contains_key(name)
    }

    /// Instantiates the plugin called `name`.
    ///
    /// # Errors
    /// [`Error::UnknownPlugin`] when the name is not registered, [`Error::PluginArgs`] when the plugin
    /// rejects its arguments, [`Error::Config`] when it has no extension point.
    pub fn build(&self, name: &str, args: &Value) -> Result<Arc<dyn Plugin>, Error> {
        let factory = self.factories.get(name).ok_or_else(|| Error::UnknownPlugin(name.to_owned()))?;
        let plugin = factory(args)?;
        if !has_extension_point(&*plugin) {
            return Err(Error::Config(format!("plugin {name:?} {NO_EXTENSION_POINT}")));
        }
        Ok(plugin)
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.factories.keys()).finish()
    }
}
