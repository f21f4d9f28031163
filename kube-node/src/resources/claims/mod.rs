//! Dynamic resource allocation (DRA): has the node's DRA drivers prepare the devices that pods claim.
//!
//! Before a pod's sandbox is created, each of its ResourceClaims must be allocated, reserved for the pod and
//! prepared by its drivers. The containers get the prepared devices as CDI (Container Device Interface)
//! names. When the last pod on the node that uses a claim has terminated, the drivers unprepare the claim.
//! Only then is the pod reported as terminal, because other pods may get the devices immediately.
//!
//! Claims are checkpointed before a driver is called, in the same file and format as upstream
//! (`dra_manager_state`), so either kubelet can take over from the other. The kubelet does not start if the
//! checkpoint is unreadable.
//!
//! | module | purpose |
//! |---|---|
//! | `prepare` | [`DraManager`]: prepares and unprepares claims as pods start and stop |
//! | `reference` | resolves a pod's claims and checks that it may use them |
//! | `cache` | the prepared claims, backed by the checkpoint |
//! | `checkpoint` | the checkpoint file format |
//! | `drivers` | the registered DRA drivers |
//! | `driver`, `messages` | the gRPC client for one driver |
//! | `health` | the health that a driver reports for its devices |
//! | `slices` | deletes the ResourceSlices of drivers that are gone |

mod cache;
mod checkpoint;
mod driver;
mod drivers;
mod health;
mod messages;
mod prepare;
mod reference;
mod slices;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use prepare::DraManager;
pub(crate) use reference::DriverDevice;
