//! Macros for types that gain keys. Callers write literals of released structs, so those never get
//! another field. One declaration therefore defines both the released and the current type.

/// Defines each type twice. The module at the start gets it without the fields after `+`, for
/// `released/` to export. Its braces import the released types that it needs from other files.
///
/// The current struct has all fields and is not exhaustive. An `open` one also keeps unknown keys.
macro_rules! versioned {
    (@current [$($meta:tt)*] open struct $name:ident { $($field:tt)* }) => {
        $($meta)*
        #[non_exhaustive]
        pub struct $name {
            $($field)*
            /// The keys of a newer release. They are written back unchanged.
            #[serde(flatten)]
            #[schema(ignore)]
            pub unknown: std::collections::BTreeMap<String, serde_json::Value>,
        }
    };
    (@current [$($meta:tt)*] pub struct $name:ident $fields:tt) => {
        $($meta)*
        #[non_exhaustive]
        pub struct $name $fields
    };
    (@current [$($meta:tt)*] pub enum $name:ident $variants:tt) => {
        $($meta)*
        pub enum $name $variants
    };
    (
        mod $released:ident { $($import:tt)* }
        $(
            $(#[$($meta:tt)*])*
            $kind:ident $keyword:ident $name:ident { $($old:tt)* } $(+ { $($new:tt)* })?
        )+
    ) => {
        $(versioned! {
            @current [$(#[$($meta)*])*] $kind $keyword $name { $($old)* $($($new)*)? }
        })+

        pub(crate) mod $released {
            use super::*;
            $($import)*

            $($(#[$($meta)*])* pub $keyword $name { $($old)* })+
        }
    };
}

/// Creates a struct that is not exhaustive from a literal, such as
/// `build!(StartMove { instance, to: None })`. The other fields get their defaults.
#[macro_export]
macro_rules! build {
    (@value $field:ident) => { $field };
    (@value $field:ident: $value:expr) => { $value };
    ($type:ty { $($field:ident $(: $value:expr)?),+ $(,)? }) => {{
        let mut built = <$type>::default();
        $(built.$field = $crate::build!(@value $field $(: $value)?);)+
        built
    }};
}
