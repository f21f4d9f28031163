//! Addresses and ports of services.
//!
//! The store says who has what: each address and each port of the nodes has a record there, which is made before its service is written
//! and deleted afterwards. So any number of servers over one store never give one to two services. [`wishes`] and [`pool`] decide;
//! [`claim`] and [`records`] ask the store. In a stock cluster's store ports have a [`bitmap`] in place of records.

mod bitmap;
mod claim;
mod families;
mod pool;
mod ranges;
mod records;
mod share;
mod wishes;

pub(crate) use pool::Pool;
