//! Keywords: the values of keys that accept one of a fixed set of strings.

use evenkeel_auth::jwt;
use evenkeel_balance::Algorithm;
use evenkeel_http1::GrpcStatus;
use evenkeel_types::{Capability, ProxyVersion};

/// The type of a key whose value is one of several keywords.
pub trait Keyword: Copy + 'static {
    /// In the order of the manual.
    const ALL: &'static [Self];

    /// The word in a configuration.
    fn as_str(self) -> &'static str;
}

/// The words of a type, in the order of the manual.
pub fn keywords<W: Keyword>() -> Vec<&'static str> {
    W::ALL.iter().map(|word| word.as_str()).collect()
}

/// Declares an enum of keywords, with `ALL` and `as_str`. Each variant is `Variant = "word",`, in
/// the order of the manual.
#[macro_export]
macro_rules! keyword_enum {
    (
        $(#[$attribute:meta])*
        $vis:vis enum $name:ident {
            $( $(#[$variant_attribute:meta])* $variant:ident = $word:literal, )+
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        $vis enum $name {
            $( #[doc = concat!("`", $word, "`.")] $(#[$variant_attribute])* $variant, )+
        }

        impl $name {
            /// All values, in the order of the manual.
            $vis const ALL: [Self; [$($word),+].len()] = [$(Self::$variant),+];

            /// The word in a configuration.
            $vis const fn as_str(self) -> &'static str {
                match self {
                    $( Self::$variant => $word, )+
                }
            }
        }

        $crate::impl_keyword!($name = &$name::ALL);
    };
}

/// Implements [`Keyword`] for a type that has its own `as_str`.
#[macro_export]
macro_rules! impl_keyword {
    ($type:ty = $all:expr) => {
        impl $crate::keyword::Keyword for $type {
            const ALL: &'static [Self] = $all;

            fn as_str(self) -> &'static str {
                self.as_str()
            }
        }
    };
}

impl_keyword!(Algorithm = Algorithm::ALL);
impl_keyword!(jwt::Algorithm = jwt::Algorithm::ALL);
impl_keyword!(Capability = Capability::ALL);
impl_keyword!(GrpcStatus = GrpcStatus::ALL);
impl_keyword!(ProxyVersion = &[ProxyVersion::V1, ProxyVersion::V2]);
