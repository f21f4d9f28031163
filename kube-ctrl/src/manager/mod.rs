//! The controller manager: selects, constructs and starts the controllers.
//!
//! | module | purpose |
//! |---|---|
//! | `context` | wires one controller to its informers, work queue and workers |
//! | `descriptors` | the table of built-in controllers; each also has a row in `config::controller_names` |
//! | `controller_manager` | [`ControllerManager`], its options and its shutdown |

mod context;
mod controller_manager;
mod descriptors;

pub use controller_manager::{ControllerManager, with_built_in, with_failure_log};
pub use descriptors::controllers;
