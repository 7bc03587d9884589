//! The macro in which the tables of settings are written, so that a row (the definition of one
//! setting) and its key (the typed constant that reads it) cannot disagree.

/// Declares a [`Key`](crate::Key) for each row, and `ROWS`. The rows are sorted by name.
macro_rules! table {
    ($($key:ident: $scope:ident<$value:ty> = $row:expr;)*) => {
        $(pub const $key: super::Key<$value, super::$scope> =
            super::Key::new(&$row.dynamic(<super::$scope as super::Scope>::DYNAMIC));)*

        pub(super) const ROWS: &[super::Setting] = &[$(*$key.row),*];

        /// The keys' names, as strings, for `match` patterns and for code that needs no value.
        pub mod names {
            $(pub const $key: &str = super::$key.name;)*
        }

        #[test]
        fn each_default_has_the_type_of_its_key() {
            $($key.default();)*
        }
    };
}
pub(super) use table;
