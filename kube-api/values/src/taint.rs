//! Matches tolerations against taints. Nodes and devices have different API types for them, with the same rules.

/// The fields of a taint that a toleration is matched against.
#[derive(Debug, Clone, Copy)]
pub struct Taint<'a> {
    /// The taint's key.
    pub key: &'a str,
    /// The taint's value. An absent value equals an empty one.
    pub value: Option<&'a str>,
    /// The taint's effect, such as `NoSchedule`.
    pub effect: &'a str,
}

/// The fields of a toleration that select taints. An absent field equals an empty one.
#[derive(Debug, Clone, Copy, Default)]
pub struct Toleration<'a> {
    /// The key to match. With `Exists`, an empty key matches all keys.
    pub key: Option<&'a str>,
    /// `Equal`, which is the default, or `Exists`. Any other operator tolerates nothing.
    pub operator: Option<&'a str>,
    /// The value that `Equal` requires.
    pub value: Option<&'a str>,
    /// The effect to match. An empty effect matches all effects.
    pub effect: Option<&'a str>,
}

impl Toleration<'_> {
    /// Whether this toleration matches `taint`.
    ///
    /// ```
    /// use kube_api_values::taint::{Taint, Toleration};
    ///
    /// let taint = Taint { key: "disk", value: Some("slow"), effect: "NoSchedule" };
    /// let any = Toleration { operator: Some("Exists"), ..Toleration::default() };
    /// assert!(any.tolerates(taint));
    ///
    /// let key_only = Toleration { key: Some("disk"), ..Toleration::default() };
    /// assert!(!key_only.tolerates(taint));
    /// assert!(Toleration { value: Some("slow"), effect: Some("NoSchedule"), ..key_only }.tolerates(taint));
    /// ```
    #[inline]
    pub fn tolerates(&self, taint: Taint<'_>) -> bool {
        let key = self.key.unwrap_or_default();
        let value = self.value.unwrap_or_default();
        let effect = self.effect.unwrap_or_default();

        let matches_key_and_value = match self.operator.unwrap_or_default() {
            "" | "Equal" => !key.is_empty() && key == taint.key && value == taint.value.unwrap_or_default(),
            "Exists" => key.is_empty() || key == taint.key,
            _ => false,
        };
        matches_key_and_value && (effect.is_empty() || effect == taint.effect)
    }
}
