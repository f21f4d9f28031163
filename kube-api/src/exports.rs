//! The public modules whose items are defined in the internal crates.

pub mod convert {
    //! Conversion between the versions of a kind.

    pub use kube_api_kinds::convert::Converter;
}

pub mod encrypt {
    //! Encryption at rest, with local keys or a KMS provider.

    pub use kube_api_storage::encrypt::Encryption;
}

pub mod field {
    //! Validation errors, each about one field of an object.

    pub use kube_api_schema::field::{FieldError, FieldErrorKind};
}

pub mod kinds {
    //! The resources that a server serves.
    //!
    //! A [`Kind`] describes one version of one resource, and [`Kinds`] is a table of them. [`Kind::of`] makes a kind
    //! from a Rust type, [`Kind::from_crd`] from a CRD alone, and [`Kinds::builtin`] has Kubernetes' own.
    //! [`Kind::with_validation`] and [`Strategy`] add your rules to any of them.

    pub use kube_api_kinds::kinds::{
        Kind, Kinds, ScalePaths, Scope, SelectableField, StorageKey, Strategy, Subresource,
    };
    pub use kube_api_values::names::NameRule;
}

pub mod pki {
    //! A cluster's CA, the certificates that it signs, and kubeconfigs.
    //!
    //! All files live in one directory under `kubeadm`'s names. A certificate is reissued if it is missing, expires
    //! within 90 days or has other names than requested.
    //!
    //! ```
    //! use kube_api::pki::{Pki, Subject, kubeconfig};
    //!
    //! # let dir = tempfile::tempdir()?;
    //! let pki = Pki::open(dir.path(), kube_api::jiff::Timestamp::now())?;
    //! let admin = pki.client("admin", &Subject::new("admin").organization("system:masters"))?;
    //! assert!(kubeconfig("https://127.0.0.1:6443", pki.ca_pem(), &admin, "admin").contains("127.0.0.1"));
    //! # Ok::<(), Box<dyn std::error::Error>>(())
    //! ```

    pub use kube_api_pki::pki::{Identity, Pki, PkiError, Subject, kubeconfig};
}

pub mod request {
    //! A request's verb, resource and field selector, as authorizers see them.

    pub use kube_api_http::request::{RequestInfo, Verb};
    pub use kube_api_values::selector::{FieldRequirement, FieldSelector, SelectorError};
}

pub mod token {
    //! The error of a [`TokenAuthenticator`](crate::auth::TokenAuthenticator).

    pub use kube_api_pki::token::TokenError;
}
