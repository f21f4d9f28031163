//! The table of built-in functions: their names and argument counts.

macro_rules! functions {
    ($($function:ident: $name:literal, $method:literal, [$($args:literal)|+];)+) => {
        /// A built-in CEL function. Several variants may share an implementation.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum BuiltinFunction { $($function),+ }

        impl BuiltinFunction {
            /// Every function with its name, whether it is a method, and its allowed argument counts.
            pub(crate) const ALL: &[(Self, &str, bool, &[usize])] =
                &[$((Self::$function, $name, $method, &[$($args),+])),+];

            /// Returns the function's name and whether it is a method.
            pub(crate) fn name(self) -> (&'static str, bool) {
                match self {
                    $(Self::$function => ($name, $method)),+
                }
            }

            /// Looks up a function by name and argument count. A method's receiver counts as its first argument.
            pub(crate) fn find(name: &str, method: bool, args: usize) -> Option<Self> {
                match (name, method, args) {
                    $(($name, $method, $($args)|+) => Some(Self::$function),)+
                    _ => None,
                }
            }
        }
    };
}

functions! {
    Size: "size", false, [1];
    SizeOf: "size", true, [1];
    TypeOf: "type", false, [1];
    ToText: "string", false, [1];
    ToBytes: "bytes", false, [1];
    ToInt: "int", false, [1];
    ToUint: "uint", false, [1];
    ToDouble: "double", false, [1];
    ToBool: "bool", false, [1];
    ToDuration: "duration", false, [1];
    ToTimestamp: "timestamp", false, [1];
    Dyn: "dyn", false, [1];
    Contains: "contains", true, [2];
    StartsWith: "startsWith", true, [2];
    EndsWith: "endsWith", true, [2];
    Matches: "matches", true, [2];
    MatchesOf: "matches", false, [2];
    Find: "find", true, [2];
    FindAll: "findAll", true, [2 | 3];
    LowerAscii: "lowerAscii", true, [1];
    UpperAscii: "upperAscii", true, [1];
    Trim: "trim", true, [1];
    Split: "split", true, [2 | 3];
    Join: "join", true, [1 | 2];
    Replace: "replace", true, [3 | 4];
    Substring: "substring", true, [2 | 3];
    CharAt: "charAt", true, [2];
    IndexOf: "indexOf", true, [2 | 3];
    LastIndexOf: "lastIndexOf", true, [2 | 3];
    Format: "format", true, [2];
    Quote: "strings.quote", false, [1];
    IsSorted: "isSorted", true, [1];
    Sum: "sum", true, [1];
    Min: "min", true, [1];
    Max: "max", true, [1];
    Range: "lists.range", false, [1];
    Slice: "slice", true, [3];
    Flatten: "flatten", true, [1 | 2];
    Distinct: "distinct", true, [1];
    Sort: "sort", true, [1];
    Reverse: "reverse", true, [1];
    First: "first", true, [1];
    Last: "last", true, [1];
    SetsContains: "sets.contains", false, [2];
    SetsEquivalent: "sets.equivalent", false, [2];
    SetsIntersects: "sets.intersects", false, [2];
    Quantity: "quantity", false, [1];
    IsQuantity: "isQuantity", false, [1];
    Semver: "semver", false, [1 | 2];
    IsSemver: "isSemver", false, [1 | 2];
    CompareTo: "compareTo", true, [2];
    IsGreaterThan: "isGreaterThan", true, [2];
    IsLessThan: "isLessThan", true, [2];
    Add: "add", true, [2];
    Sub: "sub", true, [2];
    Sign: "sign", true, [1];
    SignOf: "sign", false, [1];
    IsInteger: "isInteger", true, [1];
    AsInteger: "asInteger", true, [1];
    AsApproximateFloat: "asApproximateFloat", true, [1];
    Major: "major", true, [1];
    Minor: "minor", true, [1];
    Patch: "patch", true, [1];
    Ip: "ip", false, [1];
    IsIp: "isIP", false, [1];
    IsCanonical: "ip.isCanonical", false, [1];
    Family: "family", true, [1];
    IsUnspecified: "isUnspecified", true, [1];
    IsLoopback: "isLoopback", true, [1];
    IsLinkLocalMulticast: "isLinkLocalMulticast", true, [1];
    IsLinkLocalUnicast: "isLinkLocalUnicast", true, [1];
    IsGlobalUnicast: "isGlobalUnicast", true, [1];
    Cidr: "cidr", false, [1];
    IsCidr: "isCIDR", false, [1];
    ContainsIp: "containsIP", true, [2];
    ContainsCidr: "containsCIDR", true, [2];
    AddressOf: "ip", true, [1];
    Masked: "masked", true, [1];
    PrefixLength: "prefixLength", true, [1];
    Url: "url", false, [1];
    IsUrl: "isURL", false, [1];
    GetScheme: "getScheme", true, [1];
    GetHost: "getHost", true, [1];
    GetHostname: "getHostname", true, [1];
    GetPort: "getPort", true, [1];
    GetEscapedPath: "getEscapedPath", true, [1];
    GetQuery: "getQuery", true, [1];
    FormatNamed: "format.named", false, [1];
    Validate: "validate", true, [2];
    GetFullYear: "getFullYear", true, [1 | 2];
    GetMonth: "getMonth", true, [1 | 2];
    GetDayOfYear: "getDayOfYear", true, [1 | 2];
    GetDayOfMonth: "getDayOfMonth", true, [1 | 2];
    GetDate: "getDate", true, [1 | 2];
    GetDayOfWeek: "getDayOfWeek", true, [1 | 2];
    GetHours: "getHours", true, [1 | 2];
    GetMinutes: "getMinutes", true, [1 | 2];
    GetSeconds: "getSeconds", true, [1 | 2];
    GetMilliseconds: "getMilliseconds", true, [1 | 2];
    OptionalOf: "optional.of", false, [1];
    OptionalOfNonZero: "optional.ofNonZeroValue", false, [1];
    OptionalNone: "optional.none", false, [0];
    Unwrap: "optional.unwrap", false, [1];
    UnwrapOpt: "unwrapOpt", true, [1];
    HasValue: "hasValue", true, [1];
    InnerValue: "value", true, [1];
    OrValue: "orValue", true, [2];
    Or: "or", true, [2];
    EscapeKey: "jsonpatch.escapeKey", false, [1];
    Path: "path", true, [2];
    Group: "group", true, [2];
    ServiceAccount: "serviceAccount", true, [3];
    Resource: "resource", true, [2];
    Subresource: "subresource", true, [2];
    Namespace: "namespace", true, [2];
    Name: "name", true, [2];
    FieldSelector: "fieldSelector", true, [2];
    LabelSelector: "labelSelector", true, [2];
    Check: "check", true, [2];
    Allowed: "allowed", true, [1];
    Reason: "reason", true, [1];
    Errored: "errored", true, [1];
    Error: "error", true, [1];
}

impl BuiltinFunction {
    /// Whether the second argument is a regular expression.
    pub(crate) fn takes_pattern(self) -> bool {
        matches!(self, Self::Matches | Self::MatchesOf | Self::Find | Self::FindAll)
    }
}
