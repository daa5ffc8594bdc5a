//! Single values: how each type is read and printed.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use evenkeel_types::{
    BindAddr, CongestionControl, ListenerName, NodeName, PoolName, TargetAddr, TargetName,
};

use crate::definition::{DefaultValue, KeyDefinition, ValueKind};
use crate::entries::Value;
use crate::keyword::Keyword;
use crate::read::Item;
use crate::value_spec::Holds;
use crate::values::address;
use crate::values::percentage::Percentage;
use crate::values::units::duration_text;

/// The type of a key's value, or of an entry in its list.
pub trait KeyValue: Sized {
    /// `None` if the value is invalid, which is reported.
    fn read(item: &Item<'_>) -> Option<Self>;

    /// The value as it is written for this key.
    fn print(&self, key: &KeyDefinition) -> Value;

    /// The value for a key's default.
    fn from_default(_: DefaultValue) -> Option<Self> {
        None
    }

    /// Whether this value switches off an optional field whose key has a default.
    fn is_zero(&self) -> bool {
        false
    }
}

impl<V: KeyValue> Holds for V {
    type One = V;
    const NEEDS_DEFAULT: bool = true;
}

/// Implements [`KeyValue`] for a type that is written as text, with its `Display` and its `FromStr`
/// or the given `fn(&str) -> Result<_, ValueError>`.
#[macro_export]
macro_rules! text_value {
    ($type:ty) => {
        $crate::text_value!(@ $type, |item| item.parse(), |text| text.parse().ok());
    };
    ($type:ty, $parse:expr) => {
        $crate::text_value!(@ $type, |item| item.read($parse), |text| $parse(text).ok());
    };
    (@ $type:ty, |$item:ident| $read:expr, |$text:ident| $default:expr) => {
        impl KeyValue for $type {
            fn read($item: &Item<'_>) -> Option<Self> {
                $read
            }

            fn print(&self, _: &$crate::definition::KeyDefinition) -> Value {
                Value::Text(self.to_string())
            }

            fn from_default(default: DefaultValue) -> Option<Self> {
                let $text = default.text()?;
                $default
            }
        }
    };
}

text_value!(IpAddr);
text_value!(SocketAddr);
text_value!(CongestionControl);
text_value!(ListenerName);
text_value!(NodeName);
text_value!(Percentage);
text_value!(TargetName);
text_value!(BindAddr, address::bind);
text_value!(TargetAddr, address::target);

impl KeyValue for bool {
    fn read(item: &Item<'_>) -> Option<Self> {
        item.flag()
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Plain(self.to_string())
    }

    fn from_default(default: DefaultValue) -> Option<Self> {
        if let DefaultValue::Flag(is_on) = default { Some(is_on) } else { None }
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl KeyValue for $type {
            fn read(item: &Item<'_>) -> Option<Self> {
                item.number()?.try_into().ok()
            }

            fn print(&self, key: &KeyDefinition) -> Value {
                Value::number(key, (*self).into())
            }

            fn from_default(default: DefaultValue) -> Option<Self> {
                if let DefaultValue::Number(number) = default { number.try_into().ok() } else { None }
            }

            fn is_zero(&self) -> bool {
                *self == 0
            }
        }
    )*};
}

numbers!(u8, u16, u32, u64);

impl KeyValue for Duration {
    fn read(item: &Item<'_>) -> Option<Self> {
        item.duration()
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Text(duration_text(*self))
    }

    fn from_default(default: DefaultValue) -> Option<Self> {
        if let DefaultValue::Time(time) = default { Some(time) } else { None }
    }

    fn is_zero(&self) -> bool {
        self.is_zero()
    }
}

/// A single line must not be empty, unless it is an entry of a list.
impl KeyValue for String {
    fn read(item: &Item<'_>) -> Option<Self> {
        let text = match item.kind {
            ValueKind::Text { .. } if !item.is_entry => item.plain(),
            ValueKind::MultilineText { .. } => item.limited_text(),
            _ => item.text(),
        };
        text.map(str::to_owned)
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Text(self.clone())
    }

    fn from_default(default: DefaultValue) -> Option<Self> {
        default.text().map(str::to_owned)
    }
}

impl KeyValue for Box<str> {
    fn read(item: &Item<'_>) -> Option<Self> {
        String::read(item).map(Self::from)
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Text(self.to_string())
    }

    fn from_default(default: DefaultValue) -> Option<Self> {
        default.text().map(Self::from)
    }
}

impl KeyValue for PathBuf {
    fn read(item: &Item<'_>) -> Option<Self> {
        String::read(item).map(Self::from)
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Text(self.display().to_string())
    }

    fn from_default(default: DefaultValue) -> Option<Self> {
        default.text().map(Self::from)
    }
}

/// A reference to a pool. Whether the name is valid and the pool exists is checked at the end.
impl KeyValue for PoolName {
    fn read(item: &Item<'_>) -> Option<Self> {
        let name = item.text()?;
        item.cx.refer_to_pool(name, &item.position);
        Self::new(name).ok()
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Text(self.to_string())
    }
}

impl<W: Keyword> KeyValue for W {
    fn read(item: &Item<'_>) -> Option<Self> {
        item.word()
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Text(self.as_str().to_owned())
    }

    fn from_default(default: DefaultValue) -> Option<Self> {
        let text = default.text()?;
        W::ALL.iter().copied().find(|word| word.as_str() == text)
    }
}
