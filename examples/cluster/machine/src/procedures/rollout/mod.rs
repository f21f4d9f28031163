//! The commands that begin, preview, follow and stop a [rollout](crate::components::rollout).

mod connect;
mod progress;
mod settings;
mod status;
mod upgrade;
mod upgrade_plan;

pub use settings::{RolloutAction, RolloutProcedure};
pub(crate) use status::RolloutStatus;
pub use upgrade::UpgradeProcedure;
