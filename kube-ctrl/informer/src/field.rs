//! Fields that are optional in one version of k8s-openapi and required in another.

use k8s_openapi::api::{apps, authentication, autoscaling, batch, resource};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;

/// Abstracts over a field that is a `T` in one API version of k8s-openapi and an `Option<T>` in another, so
/// that the same code builds with both.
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
    /// The field's type without the `Option`.
    type Value: Default;

    /// Wraps a value as this field's type.
    fn of(value: Self::Value) -> Self;

    /// Returns the value, or `None` if the field is absent.
    fn given(&self) -> Option<&Self::Value>;

    /// Returns the value mutably, inserting the default if the field is absent.
    fn given_mut(&mut self) -> &mut Self::Value;

    /// Returns the value, or its default if the field is absent.
    fn value(mut self) -> Self::Value {
        std::mem::take(self.given_mut())
    }

    /// Whether the field is present and equal to `other`.
    fn is<T: ?Sized>(&self, other: &T) -> bool
    where
        Self::Value: PartialEq<T>,
    {
        self.given().is_some_and(|value| value == other)
    }

    /// Returns the items of a list field, or an empty slice if the field is absent.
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

/// Implements `Field` for the listed types. A blanket implementation would overlap with the one for `Option`.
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
