//! The formats that servers and clients share. It is a crate of its own so that a change to a route
//! does not rebuild everything that uses resources.
//!
//! - `resource.rs`: Mesos' resources in JSON, which `schema` re-exports and `resources` validates
//! - `lenient.rs`: serde helpers for Mesos' lenient JSON
//! - `text.rs`: hand-written text files
#![warn(missing_docs)]

/// Defines an enum that is one of these strings in JSON. With `else`, a string from a newer master
/// decodes as that variant, the default; an added `Unknown` would break the matches of callers.
#[macro_export]
macro_rules! string_enum {
    (
        $(#[doc = $doc:tt])+
        $name:ident { $($(#[doc = $about:tt])* $variant:ident = $text:tt,)+ } $(else $other:ident)?
    ) => {
        $(#[doc = $doc])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
        pub enum $name {
            $($(#[doc = $about])* #[doc = ""] #[doc = $text] #[serde(rename = $text)] $variant,)+
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                let text = String::deserialize(input)?;
                let known = [$(Self::$variant),+].into_iter().find(|it| it.as_str() == text);
                known $(.or(Some(Self::$other)))?
                    .ok_or_else(|| serde::de::Error::unknown_variant(&text, &[$($text),+]))
            }
        }

        $(impl Default for $name {
            fn default() -> Self {
                Self::$other
            }
        })?

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl $name {
            /// Returns the value as it is written in JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }
    };
}

mod lenient;
pub mod resource;
pub mod text;
