//! The API actions that a reconciler can plan.

use super::{Key, Object, Severity, Target, TypedResource, reference};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::PropagationPolicy;
use serde_json::Value;
use std::borrow::Cow;
use std::time::Duration;

/// An API request, or a group of them, that a reconcile returns for execution. Actions run in order, and the
/// first failure skips the rest.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Creates an object. With [`SuccessFailureEvents`], records an event for the outcome.
    Create(Object, Option<Box<SuccessFailureEvents>>),
    /// Creates an object unless one of that name exists already.
    Ensure(Object),
    /// Replaces an object; its resourceVersion must still be current.
    Update(Object),
    /// Replaces an object's status; its resourceVersion must still be current.
    UpdateStatus(Object),
    /// Creates or updates an object by server-side apply, with the controller's [name](super::Reconcile::name) as the
    /// field manager. Conflicts with other managers are forced, and fields that an earlier apply set and this one
    /// omits are removed. Applying the same object again changes nothing.
    ///
    /// Build the object from scratch, with only the fields that the controller owns. A resourceVersion in it must
    /// still be current.
    Apply(Object),
    /// Applies an object's status through the `status` subresource, as [`Apply`](Self::Apply) does. Only the status
    /// is sent, so the object can be a copy of the observed one; its resourceVersion must then still be current.
    ApplyStatus(Object),
    /// Merge-patches an object or one of its subresources.
    Patch(Box<Patch>),
    /// Applies a patch as an update, for controllers whose RBAC role does not allow `patch`: the latest known version
    /// is modified and sent in full.
    Amend(Box<Patch>),
    /// Deletes an object. A `NotFound` response counts as success.
    Delete(Box<Delete>),
    /// Deletes every object of a resource in a namespace.
    DeleteCollection(Box<Target>),
    /// Replaces a namespace's finalizers through its `finalize` subresource.
    Finalize(Object),
    /// Records an event.
    Event(Box<EventToRecord>),
    /// Runs all actions in slow-start batches of one, two, four and so on, and stops after a batch with a failure.
    SlowStart(Vec<Action>),
    /// Runs the actions sequentially and stops at the first failure. An enclosing list treats them as one action.
    InOrder(Vec<Action>),
    /// Runs all actions concurrently; after all have finished, reports the first transient failure, or else the
    /// first failure.
    Together(Vec<Action>),
    /// Runs an action and records an Event if it fails. A conflict records no Event, since the next reconcile
    /// sees the newer object.
    Announced(Box<Action>, Box<SuccessFailureEvents>),
    /// Applies a strategic merge patch to an object of a built-in kind: list items that the patch omits, such as other
    /// conditions, are kept.
    StrategicPatch(Box<Patch>),
}

/// A JSON merge patch.
#[derive(Clone, Debug, PartialEq)]
pub struct Patch {
    /// The object to patch.
    pub target: Target,
    /// The subresource to patch, or `None` for the main resource.
    pub subresource: Option<&'static str>,
    /// The patch document.
    pub body: Value,
}

/// A delete request for one object.
#[derive(Clone, Debug, PartialEq)]
pub struct Delete {
    /// The object to delete. A non-empty UID is sent as a precondition.
    pub target: Target,
    /// A resourceVersion precondition.
    pub resource_version: Option<String>,
    /// The grace period in seconds, or `None` for the object's default.
    pub grace: Option<u32>,
    /// The propagation policy for dependents; `None` for the kind's default.
    pub propagation: Option<PropagationPolicy>,
    /// The events to record for the deletion's outcome.
    pub announce: Option<SuccessFailureEvents>,
}

impl Patch {
    /// Turns the patch into an [`Action::Amend`], which sends it as an update.
    pub fn amend(self) -> Action {
        Action::Amend(Box::new(self))
    }
}

impl Delete {
    /// Creates a delete request with the default grace period and propagation policy.
    pub fn of(target: Target) -> Self {
        Self { target, resource_version: None, grace: None, propagation: None, announce: None }
    }
}

impl From<Patch> for Action {
    fn from(patch: Patch) -> Self {
        Self::Patch(Box::new(patch))
    }
}

impl From<Delete> for Action {
    fn from(delete: Delete) -> Self {
        Self::Delete(Box::new(delete))
    }
}

impl From<EventToRecord> for Action {
    fn from(note: EventToRecord) -> Self {
        Self::Event(Box::new(note))
    }
}

/// A Kubernetes Event to record.
#[doc(alias = "Event")]
#[derive(Clone, Debug, PartialEq)]
pub struct EventToRecord {
    /// The object the event is about.
    pub about: ObjectReference,
    /// The event type: `Normal` or `Warning`.
    pub severity: Severity,
    /// The machine-readable reason, in CamelCase.
    pub reason: &'static str,
    /// The human-readable message.
    pub message: String,
}

impl EventToRecord {
    /// Creates an event of type `Normal` about an object.
    pub fn normal<K: TypedResource>(about: &K, reason: &'static str, message: impl Into<String>) -> Self {
        Self { about: reference(about), severity: Severity::Normal, reason, message: message.into() }
    }

    /// Creates an event of type `Warning` about an object.
    pub fn warning<K: TypedResource>(about: &K, reason: &'static str, message: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::normal(about, reason, message) }
    }
}

/// Events that report an action's outcome: the message prefix is followed by the object's name or by the error.
#[derive(Clone, Debug, PartialEq)]
pub struct SuccessFailureEvents {
    /// The object the events are about.
    pub about: ObjectReference,
    /// The reason and message prefix on success, or `None` to record no event on success.
    pub done: Option<(&'static str, &'static str)>,
    /// The reason and message prefix on failure.
    pub failed: (&'static str, Cow<'static, str>),
}

/// The actions and the requeue delay that a controller has planned for one key.
///
/// # Example
/// ```
/// use std::time::Duration;
/// use kube_ctrl::runner::{EventToRecord, Plan};
///
/// # let pod = k8s_openapi::api::core::v1::Pod::default();
/// let event = EventToRecord::warning(&pod, "BackupFailed", "the bucket is unreachable");
/// let retry = Duration::from_secs(30);
/// let resync = Duration::from_secs(3600);
/// let plan = Plan::of(vec![event.into()]).again_after(retry).again_after(resync);
/// assert_eq!(plan.requeue, Some(retry));
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The actions, in execution order.
    pub actions: Vec<Action>,
    /// The delay after which the key is requeued even if nothing changes.
    pub requeue: Option<Duration>,
}

impl Plan {
    /// Creates a plan without actions.
    pub fn nothing() -> Self {
        Self::default()
    }

    /// Creates a plan that runs `actions` in order.
    pub fn of(actions: Vec<Action>) -> Self {
        Self { actions, requeue: None }
    }

    /// Requeues the key after `delay`; the shorter of two delays wins.
    #[doc(alias("requeue", "requeue_after"))]
    #[must_use]
    pub fn again_after(mut self, delay: Duration) -> Self {
        self.requeue = Some(self.requeue.map_or(delay, |current| current.min(delay)));
        self
    }

    /// Requeues the key at the given time, if any; immediately if it has passed.
    #[doc(alias = "requeue_at")]
    #[must_use]
    pub fn again_at(self, at: Option<Timestamp>, now: Timestamp) -> Self {
        let Some(at) = at else { return self };
        let wait = Duration::try_from(at.duration_since(now)).unwrap_or_default();
        self.again_after(wait.max(Duration::from_millis(1)))
    }
}

impl Target {
    /// Identifies an object of any resource by its key and UID.
    pub fn new(resource: kube::api::ApiResource, key: Key, uid: impl Into<String>) -> Self {
        Self { resource, key, uid: uid.into() }
    }
}
