//! Resources as integers: quantities, amounts per node and the effective request of a pod.

mod amounts;
mod quantity;
mod requests;

pub(crate) use amounts::{Adjustment, adjust_extended, amount_of};
pub use amounts::{Amounts, Resources};
pub use quantity::{milli_value, value};
pub use requests::{effective_requests, nonzero_requests};
pub(crate) use requests::{
    nonzero_requests_of_containers, nonzero_requests_of_defaulted, requests_of_defaulted,
};
