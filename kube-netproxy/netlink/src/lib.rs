//! Internal crate: use `kube-netproxy` instead.
//! A netlink socket, and the encoding of netlink messages and nftables expressions.
//!
//! It is shared by `kube-netproxy` and `kube-node-runtime`, is released together with them, and is not a public
//! API. It has no Kubernetes types and does not decide which rules to write.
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

#[doc(hidden)]
pub mod attribute;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod conntrack;
#[doc(hidden)]
pub mod expr;
#[doc(hidden)]
pub mod message;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod socket;
#[doc(hidden)]
pub mod table;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
