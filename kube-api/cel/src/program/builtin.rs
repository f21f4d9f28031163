//! The table of built-in functions: their names, call styles and argument counts.

use CallStyle::{Global, Method};

/// The syntax with which a function is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallStyle {
    /// `name(a, b)`
    Global,
    /// `a.name(b)`. The receiver counts as the first argument.
    Method,
}

/// Defines [`BuiltinFunction`] from rows of the form `Variant: style "name", args [counts];`, so that a variant
/// cannot lack its name or its lookup.
macro_rules! functions {
    ($($function:ident: $style:ident $name:literal, args [$($args:literal)|+];)+) => {
        /// A built-in CEL function. Several variants may share an implementation.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum BuiltinFunction { $($function),+ }

        impl BuiltinFunction {
            pub(crate) const ALL: &[Self] = &[$(Self::$function),+];

            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$function => $name),+
                }
            }

            pub(crate) fn style(self) -> CallStyle {
                match self {
                    $(Self::$function => $style),+
                }
            }

            #[cfg(test)]
            pub(crate) fn argument_counts(self) -> &'static [usize] {
                match self {
                    $(Self::$function => &[$($args),+]),+
                }
            }

            /// Looks up a function by name, call style and argument count.
            pub(crate) fn find(name: &str, style: CallStyle, args: usize) -> Option<Self> {
                match (name, style, args) {
                    $(($name, $style, $($args)|+) => Some(Self::$function),)+
                    _ => None,
                }
            }
        }
    };
}

functions! {
    // Sizes, types and conversions.
    Size: Global "size", args [1];
    SizeOf: Method "size", args [1];
    TypeOf: Global "type", args [1];
    ToText: Global "string", args [1];
    ToBytes: Global "bytes", args [1];
    ToInt: Global "int", args [1];
    ToUint: Global "uint", args [1];
    ToDouble: Global "double", args [1];
    ToBool: Global "bool", args [1];
    ToDuration: Global "duration", args [1];
    ToTimestamp: Global "timestamp", args [1];
    Dyn: Global "dyn", args [1];

    // Strings and regular expressions.
    Contains: Method "contains", args [2];
    StartsWith: Method "startsWith", args [2];
    EndsWith: Method "endsWith", args [2];
    Matches: Method "matches", args [2];
    MatchesOf: Global "matches", args [2];
    Find: Method "find", args [2];
    FindAll: Method "findAll", args [2 | 3];
    LowerAscii: Method "lowerAscii", args [1];
    UpperAscii: Method "upperAscii", args [1];
    Trim: Method "trim", args [1];
    Split: Method "split", args [2 | 3];
    Join: Method "join", args [1 | 2];
    Replace: Method "replace", args [3 | 4];
    Substring: Method "substring", args [2 | 3];
    CharAt: Method "charAt", args [2];
    IndexOf: Method "indexOf", args [2 | 3];
    LastIndexOf: Method "lastIndexOf", args [2 | 3];
    Format: Method "format", args [2];
    Quote: Global "strings.quote", args [1];

    // Lists and sets.
    IsSorted: Method "isSorted", args [1];
    Sum: Method "sum", args [1];
    Min: Method "min", args [1];
    Max: Method "max", args [1];
    Range: Global "lists.range", args [1];
    Slice: Method "slice", args [3];
    Flatten: Method "flatten", args [1 | 2];
    Distinct: Method "distinct", args [1];
    Sort: Method "sort", args [1];
    Reverse: Method "reverse", args [1];
    First: Method "first", args [1];
    Last: Method "last", args [1];
    SetsContains: Global "sets.contains", args [2];
    SetsEquivalent: Global "sets.equivalent", args [2];
    SetsIntersects: Global "sets.intersects", args [2];

    // Quantities and semantic versions.
    Quantity: Global "quantity", args [1];
    IsQuantity: Global "isQuantity", args [1];
    Semver: Global "semver", args [1 | 2];
    IsSemver: Global "isSemver", args [1 | 2];
    CompareTo: Method "compareTo", args [2];
    IsGreaterThan: Method "isGreaterThan", args [2];
    IsLessThan: Method "isLessThan", args [2];
    Add: Method "add", args [2];
    Sub: Method "sub", args [2];
    Sign: Method "sign", args [1];
    SignOf: Global "sign", args [1];
    IsInteger: Method "isInteger", args [1];
    AsInteger: Method "asInteger", args [1];
    AsApproximateFloat: Method "asApproximateFloat", args [1];
    Major: Method "major", args [1];
    Minor: Method "minor", args [1];
    Patch: Method "patch", args [1];

    // IP addresses and CIDRs.
    Ip: Global "ip", args [1];
    IsIp: Global "isIP", args [1];
    IsCanonical: Global "ip.isCanonical", args [1];
    Family: Method "family", args [1];
    IsUnspecified: Method "isUnspecified", args [1];
    IsLoopback: Method "isLoopback", args [1];
    IsLinkLocalMulticast: Method "isLinkLocalMulticast", args [1];
    IsLinkLocalUnicast: Method "isLinkLocalUnicast", args [1];
    IsGlobalUnicast: Method "isGlobalUnicast", args [1];
    Cidr: Global "cidr", args [1];
    IsCidr: Global "isCIDR", args [1];
    ContainsIp: Method "containsIP", args [2];
    ContainsCidr: Method "containsCIDR", args [2];
    AddressOf: Method "ip", args [1];
    Masked: Method "masked", args [1];
    PrefixLength: Method "prefixLength", args [1];

    // URLs and named formats.
    Url: Global "url", args [1];
    IsUrl: Global "isURL", args [1];
    GetScheme: Method "getScheme", args [1];
    GetHost: Method "getHost", args [1];
    GetHostname: Method "getHostname", args [1];
    GetPort: Method "getPort", args [1];
    GetEscapedPath: Method "getEscapedPath", args [1];
    GetQuery: Method "getQuery", args [1];
    FormatNamed: Global "format.named", args [1];
    Validate: Method "validate", args [2];

    // Timestamps and durations.
    GetFullYear: Method "getFullYear", args [1 | 2];
    GetMonth: Method "getMonth", args [1 | 2];
    GetDayOfYear: Method "getDayOfYear", args [1 | 2];
    GetDayOfMonth: Method "getDayOfMonth", args [1 | 2];
    GetDate: Method "getDate", args [1 | 2];
    GetDayOfWeek: Method "getDayOfWeek", args [1 | 2];
    GetHours: Method "getHours", args [1 | 2];
    GetMinutes: Method "getMinutes", args [1 | 2];
    GetSeconds: Method "getSeconds", args [1 | 2];
    GetMilliseconds: Method "getMilliseconds", args [1 | 2];

    // Optional values.
    OptionalOf: Global "optional.of", args [1];
    OptionalOfNonZero: Global "optional.ofNonZeroValue", args [1];
    OptionalNone: Global "optional.none", args [0];
    Unwrap: Global "optional.unwrap", args [1];
    UnwrapOpt: Method "unwrapOpt", args [1];
    HasValue: Method "hasValue", args [1];
    InnerValue: Method "value", args [1];
    OrValue: Method "orValue", args [2];
    Or: Method "or", args [2];

    // JSON patches.
    EscapeKey: Global "jsonpatch.escapeKey", args [1];

    // The authorizer.
    Path: Method "path", args [2];
    Group: Method "group", args [2];
    ServiceAccount: Method "serviceAccount", args [3];
    Resource: Method "resource", args [2];
    Subresource: Method "subresource", args [2];
    Namespace: Method "namespace", args [2];
    Name: Method "name", args [2];
    FieldSelector: Method "fieldSelector", args [2];
    LabelSelector: Method "labelSelector", args [2];
    Check: Method "check", args [2];
    Allowed: Method "allowed", args [1];
    Reason: Method "reason", args [1];
    Errored: Method "errored", args [1];
    Error: Method "error", args [1];
}

impl BuiltinFunction {
    /// Whether the second argument is a regular expression.
    pub(crate) fn takes_pattern(self) -> bool {
        matches!(self, Self::Matches | Self::MatchesOf | Self::Find | Self::FindAll)
    }
}
