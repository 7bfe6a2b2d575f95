//! Declares the values of a text field once, for its writer, its reader and its schema.

/// Declares an enum whose variants have a name in JSON.
macro_rules! names {
    ($(#[$attribute:meta])* $type:ident { $($variant:ident = $name:literal,)* }) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        $(#[$attribute])*
        pub enum $type { $(#[serde(rename = $name)] $variant,)* }

        impl $type {
            /// All values, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the name in JSON.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// Returns the value with this name, or `None` if this release does not know it.
            pub fn parse(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.name() == name)
            }
        }

        impl From<$type> for std::borrow::Cow<'_, str> {
            fn from(value: $type) -> Self {
                Self::Borrowed(value.name())
            }
        }
    };
}

pub(crate) use names;
