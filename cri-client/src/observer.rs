use tonic::Code;
use tonic::metadata::MetadataMap;

/// Starts observing a call, given its service and method, such as `runtime.v1.RuntimeService` and `Version`. It runs in
/// the caller's task.
pub type ObserveCall = fn(&'static str, &'static str) -> Option<Box<dyn CallObserver>>;

/// Observes one unary call, for example to trace it. It is dropped when the call ends or is cancelled.
///
/// # Example
/// ```
/// use cri_client::tonic::{Code, metadata::{MetadataMap, MetadataValue}};
/// use cri_client::{CallObserver, Client};
///
/// struct CallLog(&'static str);
///
/// impl CallObserver for CallLog {
///     fn add_metadata(&self, metadata: &mut MetadataMap) {
///         metadata.insert("x-caller", MetadataValue::from_static("my-agent"));
///     }
///
///     fn finish(&self, code: Code, message: &str) {
///         eprintln!("{}: {code:?} {message}", self.0);
///     }
/// }
///
/// fn with_log(client: Client) -> Client {
///     client.with_default_observer(|_service, method| Some(Box::new(CallLog(method))))
/// }
///
/// let mut metadata = MetadataMap::new();
/// CallLog("Version").add_metadata(&mut metadata);
/// assert_eq!(metadata.get("x-caller").unwrap(), "my-agent");
/// ```
pub trait CallObserver: Send {
    /// Adds to the request's metadata before it is sent.
    fn add_metadata(&self, metadata: &mut MetadataMap);

    /// Receives the call's status, unless the call is cancelled or the client's own timeout ends it.
    fn finish(&self, code: Code, message: &str);
}
