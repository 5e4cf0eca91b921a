//! The paths that the documentation of earlier releases has shown, for items that have moved or have a new name.
//!
//! Each module here is re-exported by the module of the same name. No code of this crate uses these paths.

pub(crate) mod command {
    /// Deprecated: use [`crate::glob`].
    #[deprecated = "use `ringkv::glob`"]
    pub mod glob {
        pub use crate::glob::*;
    }

    /// Deprecated: use [`crate::command::catalog::table`].
    #[deprecated = "use `ringkv::command::catalog::table`"]
    pub mod table {
        pub use crate::command::catalog::table::*;
    }
}

pub(crate) mod ring {
    // A type alias would give a warning where it is used, but `NodeIndex(2)` would not compile with it.
    /// Deprecated: use [`NodeNumber`](crate::ring::NodeNumber).
    #[deprecated = "use `NodeNumber`"]
    pub use crate::ring::NodeNumber as NodeIndex;

    /// Deprecated: use [`ScanPosition`](crate::ring::ScanPosition).
    #[deprecated = "use `ScanPosition`"]
    pub type KeyPlace = crate::ring::ScanPosition;
}

pub(crate) mod version {
    /// Deprecated: use [`Incarnation`](crate::version::Incarnation).
    #[deprecated = "use `Incarnation`"]
    pub type StartNumber = crate::version::Incarnation;
}
