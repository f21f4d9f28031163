//! Clients of the API server, and the endpoints that a component serves.
//!
//! | module | purpose |
//! |---|---|
//! | `reach` | connections, through a proxy if there is one |
//! | `client`, `accounts` | clients from a kubeconfig, and for ServiceAccounts |
//! | `node_identity` | a kubelet's client certificate |
//! | `health` | health, metrics and z-pages |
//! | `served` | an in-process API server on a port |

pub mod accounts;
pub mod client;
pub mod health;
pub mod node_identity;
pub mod reach;
pub mod served;
