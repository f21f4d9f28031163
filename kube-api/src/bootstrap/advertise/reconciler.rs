/// Which servers the Service `kubernetes` leads to, as upstream's flag `--endpoint-reconciler-type` has it. One whose
/// [`advertise_address`](crate::Config::advertise_address) is a loopback address never is among them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EndpointReconciler {
    /// Those that renew a lease in the store. One that ends without a word is out of it 15 to 25 seconds later.
    #[default]
    Lease,
    /// So many of those that said they are there; nobody looks whether they still are.
    MasterCount(usize),
    /// Somebody else looks after it.
    None,
}
