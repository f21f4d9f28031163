//! The in-tree plugins that take part in PreBind and Bind, without the feature `client`.

use super::{DefaultBinder, DynamicResources, VolumeBinding};
use crate::framework::{Bind, PreBind};

impl PreBind for DynamicResources {}
impl PreBind for VolumeBinding {}
impl Bind for DefaultBinder {}
