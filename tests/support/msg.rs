//! A short form for requests.

/// A message with the given fields, and defaults for the rest.
#[macro_export]
macro_rules! msg {
    ($module:ident::$name:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        purlin_base::protocol::messages::$module::$name { $($field $(: $value)?,)* ..Default::default() }
    };
}
