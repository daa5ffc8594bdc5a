//! Converts parsed TOML to a value tree, with the spans of the text.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{Data, Member, Table, Value};

impl Table {
    /// Parses TOML; the error is the first one.
    #[doc(hidden)]
    pub fn parse(text: &str) -> Result<Self, toml::de::Error> {
        DeTable::parse(text).map(|parsed| table(parsed.into_inner()))
    }
}

fn table(parsed: DeTable<'_>) -> Table {
    let members = parsed.into_iter().map(|(key, parsed)| Member {
        span: key.span(),
        name: key.into_inner().into_owned(),
        value: value(parsed),
    });
    Table::of_members(members.collect())
}

fn value(parsed: Spanned<DeValue<'_>>) -> Value {
    let span = parsed.span();
    let data = match parsed.into_inner() {
        DeValue::String(text) => Data::String(text.into_owned()),
        // A number that does not fit is out of range for every key.
        DeValue::Integer(number) => Data::Integer(
            i128::from_str_radix(number.as_str(), number.radix()).unwrap_or(i128::MAX),
        ),
        DeValue::Float(number) => Data::of_decimal(number.as_str()),
        DeValue::Boolean(flag) => Data::Boolean(flag),
        DeValue::Datetime(_) => Data::Other("a date or time"),
        DeValue::Array(entries) => Data::Array(entries.into_iter().map(value).collect()),
        DeValue::Table(inner) => Data::Table(table(inner)),
    };
    Value { data, span }
}
