//! Plays the mistakes of a tenant who has `edit` in one namespace without a quota, and checks that a bystander in
//! another namespace does not notice.
//!
//! | module | purpose |
//! |---|---|
//! | `mistakes` | the mistakes as data, and the generator |
//! | `action` | the requests and connections that mistakes consist of |
//! | `client` | API clients on the LAN |
//! | `bystander` | the workload and the writes that must go on |
//! | `site` | the small machine, and the checks of one round |

mod action;
mod bystander;
mod client;
mod mistakes;
mod site;

pub(crate) use mistakes::{all_mistakes, generate};
pub(crate) use site::Site;
