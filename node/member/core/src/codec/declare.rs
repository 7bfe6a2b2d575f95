//! The trait of all encodings, and the macro that implements it from a declaration.

use bytes::Bytes;

use crate::codec::buffer::{Reader, Result, Writer};

/// An encoding of `T`. A type implements its usual encoding itself. Each other encoding is a marker type.
pub trait Codec<T = Self> {
    /// Appends a value. It does not check the limits.
    fn write(writer: &mut Writer, value: &T);

    /// Reads a value, and checks its limits.
    fn read(reader: &mut Reader) -> Result<T>;
}

/// An encoding with a fixed size and no invalid values. It can be read from borrowed bytes, which a [`Reader`] would have to copy.
pub(crate) trait Fixed: Codec + Sized {
    const BYTES: usize;

    /// Removes a value from the start of `bytes`. Returns `None` if they are too short.
    fn take(bytes: &mut &[u8]) -> Option<Self>;

    fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(Self::BYTES);
        Self::write(&mut writer, self);
        writer.finish()
    }
}

/// An encoding of two fields that share bytes. Unlike a [`Codec`] of a pair, it can borrow them separately.
pub(crate) trait JointCodec<A, B> {
    fn write_both(writer: &mut Writer, first: &A, second: &B);

    fn read_both(reader: &mut Reader) -> Result<(A, B)>;
}

/// Implements [`Codec`] for each declaration.
///
/// ```text
/// encodings! {
///     struct Fence { lock: Name, token: u64 }
///     enum Change {
///         1 => Put { ttl_ms: Option<Ttl>, value: Bytes },
///         2 => Delete,
///     }
///     check Ttl for u64 { |ms| ms <= MAX_TTL_MS }
///     convert Key { Bytes, |key| key.bytes(), |bytes| Key::new(bytes).ok() }
/// }
/// ```
///
/// | syntax | meaning |
/// | --- | --- |
/// | `struct` | The fields in the declared order. Each names its [`Codec`]. |
/// | `fixed` | A `struct` that also implements [`Fixed`], like all its fields. |
/// | `enum` | The id byte of the first row that matches the value, then the fields of that row. |
/// | `check` | The usual encoding. A value that fails the condition is out of range. |
/// | `convert` | The encoding of another type, with both conversions. `None` is out of range. |
/// | `Name for Type` | Defines `Name` as another encoding of `Type`. It can take encodings as parameters. |
/// | `field: u32 where condition` | A range check directly after this field. It can use the earlier fields. |
/// | `first & second: Flags` | Two fields with one [`JointCodec`]. |
/// | `1 => Get(item: Item) if condition` | Limits the values that get this id. With `if false`, the id is only read. |
/// | `1 => [Reply::Get(Some(item))] { item: Item }` | A row for a nested pattern, which also builds the value. |
/// | `; reserved 14` | After the last row: an id that no row may have. |
///
/// A duplicate id, a missing variant, a missing field and a field of another type do not compile. A new row needs an
/// example in `tests/fixtures/pinned`.
macro_rules! encodings {
    () => {};
    (fixed $type:ty { $($field:ident: $codec:ty),+ } $($rest:tt)*) => {
        impl $crate::codec::Fixed for $type {
            const BYTES: usize = 0 $(+ <$codec as $crate::codec::Fixed>::BYTES)+;

            #[inline]
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: <$codec as $crate::codec::Fixed>::take(bytes)?),+ })
            }
        }
        encodings!(struct $type { $($field: $codec),+ } $($rest)*);
    };
    (
        $(#[$doc:meta])*
        $visibility:vis $kind:ident $name:ident $(<$($parameter:ident: $bound:path),+>)? for $type:ty { $($body:tt)* }
        $($rest:tt)*
    ) => {
        $(#[$doc])*
        $visibility struct $name $(<$($parameter),+>(std::marker::PhantomData<($($parameter,)+)>))?;
        const _: () = {
            type This = $type;
            impl $(<$($parameter: $bound),+>)? $crate::codec::Codec<This> for $name $(<$($parameter),+>)? {
                encodings!(@$kind $($body)*);
            }
        };
        encodings!($($rest)*);
    };
    ($kind:ident $type:ty { $($body:tt)* } $($rest:tt)*) => {
        const _: () = {
            type This = $type;
            impl $crate::codec::Codec for This {
                encodings!(@$kind $($body)*);
            }
        };
        encodings!($($rest)*);
    };

    // The methods for each kind of declaration. `This` is the type of the values.
    (@struct $($field:ident $(& $second:ident)?: $codec:ty $(where $check:expr)?),+ $(,)?) => {
        #[inline]
        fn write(writer: &mut $crate::codec::Writer, This { $($field $(, $second)?),+ }: &This) {
            $(encodings!(@write writer, $codec, $field $(, $second)?);)+
        }

        #[inline]
        fn read(reader: &mut $crate::codec::Reader) -> $crate::codec::Result<This> {
            $(encodings!(@read reader, $codec, $field $(, $second)? $(=> $check)?);)+
            Ok(This { $($field $(, $second)?),+ })
        }
    };
    (@enum $(
        $id:tt => $variant:tt
        $({ $($field:ident $(& $second:ident)?: $codec:ty $(where $check:expr)?),+ $(,)? })?
        $(( $($item:ident: $item_codec:ty $(where $item_check:expr)?),+ ))?
        $(if $guard:expr)?
    ),+ $(,)? $(; reserved $reserved:pat)?) => {
        #[deny(unreachable_patterns)]
        #[inline]
        fn write(writer: &mut $crate::codec::Writer, value: &This) {
            match value {
                $(encodings!(@variant $variant $({ $($field $(, $second)?),+ })? $(($($item),+))?) $(if $guard)? => {
                    writer.u8($id);
                    $($(encodings!(@write writer, $codec, $field $(, $second)?);)+)?
                    $($(encodings!(@write writer, $item_codec, $item);)+)?
                })+
            }
        }

        #[deny(unreachable_patterns)]
        #[inline]
        fn read(reader: &mut $crate::codec::Reader) -> $crate::codec::Result<This> {
            let id = reader.u8()?;
            #[cfg(test)]
            $crate::codec::pinned::note_row(std::any::type_name::<Self>(), &[$($id),+], id);
            match id {
                $($id => {
                    $($(encodings!(@read reader, $codec, $field $(, $second)? $(=> $check)?);)+)?
                    $($(encodings!(@read reader, $item_codec, $item $(=> $item_check)?);)+)?
                    Ok(encodings!(@variant $variant $({ $($field $(, $second)?),+ })? $(($($item),+))?))
                })+
                $($reserved => Err(reader.unknown(id)),)?
                _ => Err(reader.unknown(id)),
            }
        }
    };
    (@check |$value:ident| $check:expr) => {
        encodings!(@convert This, |value| value, |$value| $check.then_some($value));
    };
    (@convert $codec:ty, |$value:ident| $to:expr, |$encoded:pat_param| $from:expr $(,)?) => {
        #[inline]
        fn write(writer: &mut $crate::codec::Writer, $value: &This) {
            encodings!(@write writer, $codec, $to);
        }

        #[inline]
        fn read(reader: &mut $crate::codec::Reader) -> $crate::codec::Result<This> {
            encodings!(@read reader, $codec, $encoded);
            $from.ok_or_else(|| reader.out_of_range())
        }
    };

    // The result is valid as a pattern and as an expression.
    (@variant [$($pattern:tt)+] $($fields:tt)?) => { $($pattern)+ };
    (@variant $name:ident $($fields:tt)?) => { This::$name $($fields)? };

    (@write $writer:ident, $codec:ty, $value:expr) => {
        <$codec as $crate::codec::Codec<_>>::write($writer, $value)
    };
    (@write $writer:ident, $codec:ty, $first:ident, $second:ident) => {
        <$codec as $crate::codec::JointCodec<_, _>>::write_both($writer, $first, $second)
    };
    (@read $reader:ident, $codec:ty, $first:ident, $second:ident) => {
        let ($first, $second) = <$codec as $crate::codec::JointCodec<_, _>>::read_both($reader)?;
    };
    (@read $reader:ident, $codec:ty, $value:pat_param $(=> $check:expr)?) => {
        let $value = <$codec as $crate::codec::Codec<_>>::read($reader)?;
        $(if !$check {
            return Err($reader.out_of_range());
        })?
    };
}
pub(crate) use encodings;

/// The format of a record that has a version byte, one value, and nothing after it.
pub(crate) struct RecordFormat {
    /// Name of the record in errors.
    pub(crate) what: &'static str,
    pub(crate) version: u8,
    /// Initial size of the buffer.
    pub(crate) usual_bytes: usize,
}

impl RecordFormat {
    pub(crate) fn encode<T: Codec>(&self, value: &T) -> Bytes {
        let mut writer = Writer::with_capacity(self.usual_bytes);
        writer.u8(self.version);
        T::write(&mut writer, value);
        writer.finish()
    }

    pub(crate) fn decode<T: Codec>(&self, bytes: Bytes) -> Result<T> {
        let mut reader = Reader::new(bytes, self.what);
        reader.version(self.version)?;
        let value = T::read(&mut reader)?;
        reader.end().map(|()| value)
    }
}
