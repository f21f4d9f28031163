//! Internal crate, without a stable API: a netlink socket, and the encoding of netlink messages and nftables
//! expressions.
//!
//! It is shared by `kube-netproxy` and `kube-node-runtime`. It has no Kubernetes types and does not decide which rules
//! to write.
//!
//! A general netlink crate is not used because it allocates several times per set element and cannot stream a
//! transaction of 100,000 elements.
//!
//! | module | purpose |
//! |---|---|
//! | `attribute` | writes and finds attributes |
//! | `message` | batches of requests, and received messages |
//! | `table` | the messages that change an nftables table |
//! | `expr` | nftables expressions |
//! | `conntrack` (Linux) | deletes selected conntrack entries |
//! | `socket` (Linux) | sends requests and checks the replies |

#![expect(missing_docs, reason = "internal")]

pub mod attribute;
#[cfg(target_os = "linux")]
pub mod conntrack;
pub mod expr;
pub mod message;
#[cfg(target_os = "linux")]
pub mod socket;
pub mod table;
