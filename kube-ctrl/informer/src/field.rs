//! Fields that are optional in one version of k8s-openapi and required in another.

use k8s_openapi::api::{apps, authentication, autoscaling, batch, resource};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;

/// A field that is a `T` with one API version of k8s-openapi and an `Option<T>` with another, so that one source builds with all.
///
/// ```
/// use k8s_openapi::api::apps::v1::Deployment;
/// use kube_ctrl_informer::Field;
///
/// let mut deployment = Deployment::default();
/// deployment.spec.given_mut().replicas = Some(3);
/// assert_eq!(deployment.spec.given().and_then(|spec| spec.replicas), Some(3));
/// ```
pub trait Field: Sized {
    /// The `T`.
    type Value: Default;

    /// The field with this value.
    fn of(value: Self::Value) -> Self;

    /// The value, unless it is absent.
    fn given(&self) -> Option<&Self::Value>;

    /// The value for writing; an absent one is made the default first.
    fn given_mut(&mut self) -> &mut Self::Value;

    /// The value, or its default.
    fn value(mut self) -> Self::Value {
        std::mem::take(self.given_mut())
    }

    /// Whether it has this value.
    fn is<T: ?Sized>(&self, other: &T) -> bool
    where
        Self::Value: PartialEq<T>,
    {
        self.given().is_some_and(|value| value == other)
    }

    /// The items of a list; an absent one has none.
    fn items<T>(&self) -> &[T]
    where
        Self: Field<Value = Vec<T>>,
    {
        self.given().map_or(&[], Vec::as_slice)
    }
}

impl<T: Default> Field for Option<T> {
    type Value = T;

    fn of(value: T) -> Self {
        Some(value)
    }

    fn given(&self) -> Option<&T> {
        self.as_ref()
    }

    fn given_mut(&mut self) -> &mut T {
        self.get_or_insert_default()
    }
}

/// The types are named, since an implementation for all would hold for `Option` too.
macro_rules! required {
    ($($({$item:ident})? $name:ty),*) => {$(
        impl$(<$item>)? Field for $name {
            type Value = Self;

            fn of(value: Self) -> Self {
                value
            }

            fn given(&self) -> Option<&Self> {
                Some(self)
            }

            fn given_mut(&mut self) -> &mut Self {
                self
            }
        }
    )*};
}

required!({T} Vec<T>, String, i32, i64, RawExtension, batch::v1::CronJobSpec, autoscaling::v2::HorizontalPodAutoscalerSpec);
required!(
    apps::v1::DaemonSetSpec,
    apps::v1::DeploymentSpec,
    apps::v1::ReplicaSetSpec,
    apps::v1::StatefulSetSpec
);
required!(
    resource::v1::DeviceClassSpec,
    resource::v1::ResourceClaimSpec,
    resource::v1::ResourceClaimTemplateSpec
);
required!(authentication::v1::TokenRequestSpec);
