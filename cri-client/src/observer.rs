use tonic::Code;
use tonic::metadata::MetadataMap;

/// Starts observing a call, given its service and method, such as `runtime.v1.RuntimeService` and `Version`. It runs in
/// the caller's task.
pub type ObserveCall = fn(&'static str, &'static str) -> Option<Box<dyn CallObserver>>;

/// Observes one unary call, for example to trace it. It is dropped when the call ends or is cancelled.
pub trait CallObserver: Send {
    /// Adds to the request's metadata before it is sent.
    fn add_metadata(&self, metadata: &mut MetadataMap);

    /// Receives the call's status, unless the call is cancelled or the client's own timeout ends it.
    fn finish(&self, code: Code, message: &str);
}
