//! Devices that pods claim (dynamic resource allocation), prepared by the drivers of the node.
//!
//! Before a pod's sandbox is made, each of its claims has to be allocated and reserved for the pod, and the drivers prepare it. Its containers get
//! the devices that the drivers have answered, by names of the Container Device Interface. When the last pod of the node that uses a claim has
//! ended, the drivers take the devices back, and only then is the pod told to be over: others may get them at once.
//!
//! What is prepared is written down before a driver is asked, in the place and the words of upstream's kubelet (`dra_manager_state`), so that either goes on where the
//! other has stopped. A kubelet that cannot read that does not start.
//!
//! | module | what |
//! |---|---|
//! | `prepare` | [`Claims`]: what happens when a pod begins and ends |
//! | `reference` | which claims a pod has, and whether it may use them |
//! | `book` | what is prepared, and the file with it |
//! | `checkpoint` | that file's words |
//! | `drivers` | the drivers that have registered |
//! | `driver`, `messages` | what one is asked |
//! | `slices` | takes back what drivers offer that are gone |

mod book;
mod checkpoint;
mod driver;
mod drivers;
mod messages;
mod prepare;
mod reference;
mod slices;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use prepare::Claims;
pub(crate) use reference::Device;
