//! Plays the mistakes of a tenant who has `edit` in one namespace without a quota, and checks that a bystander in
//! another namespace does not notice.
//!
//! | module | purpose |
//! |---|---|
//! | `mistakes` | the mistakes as data, and the generator |
//! | `action` | the requests and connections that mistakes consist of |
//! | `client` | API clients on the LAN |
//! | `bystander` | the workload and the writes that must go on |
//! | `small_machine` | the machine with its limits |
//! | `site` | the cluster, and the checks of one round |

mod action;
mod bystander;
mod client;
mod mistakes;
mod site;
mod small_machine;

pub(crate) use mistakes::{all_mistakes, generate, named_mistakes};
pub(crate) use site::{Interruption, Site};
