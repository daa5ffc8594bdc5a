//! The macro that declares a table together with its checked struct.

/// Declares a table of the configuration. A plain key is a doc comment and one line:
///
/// ```text
/// section! {
///     /// The manual's text about the table, and the struct's documentation.
///     LIMITS: LimitsKeys = "pool.NAME.limits", alone connections;
///     pub struct PoolLimits: Default;
///
///     /// The manual's text about the key, and the field's documentation.
///     /// Why this default: The reason.
///     pub pending: u32 = count(0, MAX_PENDING).or(1_000);
/// }
/// ```
///
/// That generates the keys as `table!` does, for the manual and the JSON
/// schema; the struct; `read(&Reader<LimitsKeys>) -> Option<Self>`; and
/// `print(&self, &mut TableEntries)`, for printing and comparing configurations. The struct can
/// then be the type of a key in another section.
///
/// # The struct
///
/// `pub struct Name` may be preceded by attributes, and followed by these, in this order:
///
/// * `: Default` implements `Default` as if the table were missing.
/// * `, read(reader, protocol: Protocol)` names the reader for the expressions below, and adds
///   parameters to `read`, in which `'a` is the reader's lifetime. The key of such a table needs a
///   `read` expression of its own.
/// * `, validate` calls `self.validate(reader)` on the finished struct, for diagnostics that
///   involve several keys.
///
/// # Items
///
/// Items are read and printed in their order. Each field becomes a variable, which the expressions
/// of later items can use.
///
/// | Item | Meaning |
/// |---|---|
/// | `pub key: Type = spec;` | A key and its field. An invalid value is replaced by the default. |
/// | `pub key?: Type = spec;` | Without a valid value, `read` returns `None` after the last item. The variable is an `Option`. |
/// | `pub key as field: Type = spec;` | The field has another name. |
/// | `key: Type = spec;` | A key without a field. Only a `let` reads it, and only `print` prints it. |
/// | `pub field: Type => expression;` | A field without a key. Evaluated last, so it may use `?`. |
/// | `let pattern = expression;` | A variable, or with `()`, a check. |
/// | `! key = "advice";` | A known key that is not supported. |
///
/// A spec is made with the functions in [`value_spec`](super::value_spec). The type of a key's
/// field is a [`KeyValue`](super::key_value::KeyValue), a `Vec` of them, or another section, each
/// optionally in an `Arc` or an `Option`. If the key has a default, `None` stands for `0` or
/// `false`. These may follow the spec, in this order:
///
/// * `, parse function` replaces the parser of the value, or of each entry of a list. It is a
///   `fn(&str) -> Result<_, ValueError>`.
/// * `, read expression` replaces the reader of the whole key.
/// * `, print |this, out| …` replaces its printer.
///
/// Hand-written code reads a key with [`Reader::get`](crate::read::Reader::get), and prints one
/// with [`TableEntries::put`](super::entries::TableEntries::put). A table whose checked form is a
/// type of another crate, or has another shape, uses those with a bare `table!`.
#[macro_export]
macro_rules! section {
    (
        $(#[doc = $doc:literal])+
        $constant:ident: $keys:ident = $path:literal $(, alone $alone:ident)?;
        $(#[$attribute:meta])*
        $vis:vis struct $name:ident $(: $default:ident)?
            , read($reader:ident $(, $parameter:ident: $parameter_type:ty)* $(,)?)
            $(, $validate:ident)?;
        $($items:tt)*
    ) => {
        $crate::section!(@item
            [$constant $reader this out]
            [
                [$(#[doc = $doc])+] [$keys = $path $(, alone $alone)?] [$(#[$attribute])*]
                [$vis] $name [$($default)?] [$($parameter: $parameter_type),*] [$($validate)?]
            ]
            [] [] [] [] [] [] []
            $($items)*
        );
    };
    (
        $(#[doc = $doc:literal])+
        $constant:ident: $keys:ident = $path:literal $(, alone $alone:ident)?;
        $(#[$attribute:meta])*
        $vis:vis struct $name:ident $(: $default:ident)? $(, $validate:ident)?;
        $($items:tt)*
    ) => {
        $crate::section! {
            $(#[doc = $doc])+
            $constant: $keys = $path $(, alone $alone)?;
            $(#[$attribute])*
            $vis struct $name $(: $default)?, read(reader) $(, $validate)?;
            $($items)*
        }
    };

    // Each `@item` rule takes one item, and appends to seven lists: keys, unsupported keys, fields,
    // statements of `read`, computed fields, fields from variables, and statements of `print`.
    (@item $names:tt $head:tt $keys:tt $later:tt $fields:tt [$($reads:tt)*] $computed:tt $moved:tt
        $prints:tt
        let $pattern:pat = $value:expr; $($rest:tt)*
    ) => {
        $crate::section!(@item $names $head $keys $later $fields [$($reads)* let $pattern = $value;]
            $computed $moved $prints $($rest)*);
    };
    (@item $names:tt $head:tt $keys:tt [$($later:tt)*] $fields:tt $reads:tt $computed:tt $moved:tt
        $prints:tt
        ! $key:ident = $advice:expr; $($rest:tt)*
    ) => {
        $crate::section!(@item $names $head $keys [$($later)* ! $key = $advice;] $fields $reads $computed
            $moved $prints $($rest)*);
    };
    (@item $names:tt $head:tt $keys:tt $later:tt [$($fields:tt)*] $reads:tt [$($computed:tt)*]
        $moved:tt $prints:tt
        $(#[doc = $doc:literal])* pub $field:ident: $type:ty => $value:expr; $($rest:tt)*
    ) => {
        $crate::section!(@item $names $head $keys $later [$($fields)* $(#[doc = $doc])* pub $field: $type,]
            $reads [$($computed)* $field: $value,] $moved $prints $($rest)*);
    };
    (@item [$constant:ident $reader:ident $this:ident $out:ident] $head:tt [$($keys:tt)*] $later:tt
        [$($fields:tt)*] [$($reads:tt)*] $computed:tt [$($moved:tt)*] [$($prints:tt)*]
        $(#[doc = $doc:literal])* pub $key:ident as $field:ident: $type:ty = $spec:expr
        $(, parse $parse:expr)? $(, read $read:expr)? $(, print $print:expr)?; $($rest:tt)*
    ) => {
        $crate::section!(@item [$constant $reader $this $out] $head
            [$($keys)* $(#[doc = $doc])* $key: $type = $spec;] $later
            [$($fields)* #[doc = concat!("`", stringify!($key), "`.")] $(#[doc = $doc])* pub $field: $type,]
            [$($reads)* let $field: $type =
                $crate::section!(@read $reader get_with $constant.$key, [$($parse)?] [$($read)?]);]
            $computed [$($moved)* $field,]
            [$($prints)* $crate::section!(@print $this $out [$constant.$key, $field] $($print)?);]
            $($rest)*);
    };
    (@item [$constant:ident $reader:ident $this:ident $out:ident] $head:tt [$($keys:tt)*] $later:tt
        [$($fields:tt)*] [$($reads:tt)*] $computed:tt [$($moved:tt)*] [$($prints:tt)*]
        $(#[doc = $doc:literal])* pub $key:ident as $field:ident?: $type:ty = $spec:expr
        $(, parse $parse:expr)? $(, read $read:expr)? $(, print $print:expr)?; $($rest:tt)*
    ) => {
        $crate::section!(@item [$constant $reader $this $out] $head
            [$($keys)* $(#[doc = $doc])* $key: $type = $spec;] $later
            [$($fields)* #[doc = concat!("`", stringify!($key), "`.")] $(#[doc = $doc])* pub $field: $type,]
            [$($reads)* let $field: Option<$type> =
                $crate::section!(@read $reader try_get_with $constant.$key, [$($parse)?] [$($read)?]);]
            $computed [$($moved)* $field: $field?,]
            [$($prints)* $crate::section!(@print $this $out [$constant.$key, $field] $($print)?);]
            $($rest)*);
    };
    (@item $names:tt $head:tt $keys:tt $later:tt $fields:tt $reads:tt $computed:tt $moved:tt
        $prints:tt
        $(#[doc = $doc:literal])* pub $key:ident $($rest:tt)*
    ) => {
        $crate::section!(@item $names $head $keys $later $fields $reads $computed $moved $prints
            $(#[doc = $doc])* pub $key as $key $($rest)*);
    };
    (@item [$constant:ident $reader:ident $this:ident $out:ident] $head:tt [$($keys:tt)*] $later:tt
        $fields:tt $reads:tt $computed:tt $moved:tt [$($prints:tt)*]
        $(#[doc = $doc:literal])* $key:ident: $type:ty = $spec:expr $(, print $print:expr)?;
        $($rest:tt)*
    ) => {
        $crate::section!(@item [$constant $reader $this $out] $head
            [$($keys)* $(#[doc = $doc])* $key: $type = $spec;] $later $fields $reads $computed $moved
            [$($prints)* $($crate::section!(@print $this $out [] $print);)?]
            $($rest)*);
    };
    (@item [$constant:ident $reader:ident $this:ident $out:ident]
        [
            [$($doc:tt)*] [$table:ident $($path:tt)*] [$($attribute:tt)*]
            [$vis:vis] $name:ident [$($default:ident)?] [$($parameters:tt)*] [$($validate:ident)?]
        ]
        [$($keys:tt)*] [$($later:tt)*] [$($fields:tt)*] [$($reads:tt)*] [$($computed:tt)*]
        [$($moved:tt)*] [$($prints:tt)*]
    ) => {
        $crate::table! {
            $($doc)*
            $constant: $table $($path)*;
            $($keys)*
            $($later)*
        }

        $($doc)*
        #[derive(Debug, Clone, PartialEq, Eq)]
        $($attribute)*
        $vis struct $name {
            $($fields)*
        }

        impl $name {
            /// Reads the table. Problems are reported; `None` if they leave it incomplete.
            pub fn read<'a>(
                $reader: &$crate::read::Reader<'a, $table>,
                $($parameters)*
            ) -> Option<Self> {
                $($reads)*
                let section = Self { $($computed)* $($moved)* };
                $(section.$validate($reader);)?
                Some(section)
            }

            /// Adds the table's keys and values to `out`.
            pub fn print(&self, $out: &mut $crate::entries::TableEntries) {
                let $this = self;
                $($prints)*
            }
        }

        impl $crate::value_spec::Holds for $name {
            type One = $table;
        }

        impl $crate::field::PrintField for $name {
            fn print_field(
                &self,
                key: &'static $crate::definition::KeyDefinition,
                is_optional: bool,
                out: &mut $crate::entries::TableEntries,
            ) {
                out.put_table(key, is_optional, |table| self.print(table));
            }
        }

        $crate::section!(@read_field $name $table $($parameters)*);

        $(impl $default for $name {
            fn default() -> Self {
                $crate::field::with_defaults(Self::read)
            }
        })?
    };

    (@read $reader:ident $get:ident $key:expr, [] [$read:expr]) => { $read };
    (@read $reader:ident $get:ident $key:expr, [$parse:expr] []) => {
        $reader.$get($key, |item| item.read($parse))
    };
    (@read $reader:ident try_get_with $key:expr, [] []) => { $reader.try_get($key) };
    (@read $reader:ident get_with $key:expr, [] []) => {{
        const { assert!($key.always_has_value(), "give the key a default, an `Option` or a `?`") };
        $reader.get($key)
    }};

    (@print $this:ident $out:ident [$key:expr, $field:ident]) => { $out.put($key, &$this.$field) };
    (@print $this:ident $out:ident $unused:tt $print:expr) => { $out.put_with($this, $print) };

    (@read_field $name:ident $table:ident) => {
        impl $crate::field::ReadField for $name {
            fn read_field(slot: &$crate::field::Slot<'_, '_, $table>) -> Option<Self> {
                Self::read(&slot.table()?)
            }
        }
    };
    (@read_field $name:ident $table:ident $($parameters:tt)+) => {};
}
