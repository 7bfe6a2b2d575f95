//! Encodings of numbers, strings, ids and containers, from which the declarations are built.

use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::sync::Arc;

use annulus_types::id::{ClusterId, GroupId, MemberId, MomentId, PartitionId};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec::buffer::{Reader, Result, Writer};
use crate::codec::declare::{Codec, Fixed, JointCodec, encodings};

/// Implements [`Codec`] with the methods that have the name of the type.
macro_rules! primitives {
    ($($type:ident),+) => {$(
        impl Codec for $type {
            #[inline]
            fn write(writer: &mut Writer, value: &Self) {
                writer.$type(*value);
            }

            #[inline]
            fn read(reader: &mut Reader) -> Result<Self> {
                reader.$type()
            }
        }
    )+};
}

primitives!(bool, u8, u16, u32, u64);

macro_rules! fixed_numbers {
    ($($type:ident),+) => {$(
        impl Fixed for $type {
            const BYTES: usize = size_of::<Self>();

            #[inline]
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                let (number, rest) = bytes.split_first_chunk()?;
                *bytes = rest;
                Some(Self::from_le_bytes(*number))
            }
        }
    )+};
}

fixed_numbers!(u32, u64, i64);

encodings! {
    convert i64 { u64, |number| &number.cast_unsigned(), |number| Some(number.cast_signed()) }
    convert usize { u64, |number| &(*number as u64), |number| number.try_into().ok() }
    convert RangeInclusive<u64> { (u64, u64), |range| &(*range.start(), *range.end()), |(from, to)| Some(from..=to) }
    convert ClusterId { [u8; 16], |id| &id.0, |bytes| Some(ClusterId(bytes)) }
    convert GroupId { u32, |id| &id.0, |number| Some(GroupId(number)) }
    convert MemberId { u64, |id| &id.get(), |number| MemberId::new(number) }
    convert MomentId { u64, |id| &id.0, |number| Some(MomentId(number)) }
    convert PartitionId { u32, |id| &id.0, |number| Some(PartitionId(number)) }
    convert Tally { (u64, u64), |tally| &(tally.count, tally.hash), |(count, hash)| Some(Tally::new(count, hash)) }
}

impl Codec for Bytes {
    #[inline]
    fn write(writer: &mut Writer, bytes: &Self) {
        writer.bytes(bytes);
    }

    #[inline]
    fn read(reader: &mut Reader) -> Result<Self> {
        reader.bytes()
    }
}

impl Codec for String {
    fn write(writer: &mut Writer, text: &Self) {
        writer.bytes(text.as_bytes());
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        reader.text()
    }
}

impl<const N: usize> Codec for [u8; N] {
    fn write(writer: &mut Writer, bytes: &Self) {
        writer.raw(bytes);
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        reader.array()
    }
}

impl<T, C: Codec<T>> Codec<Option<T>> for Option<C> {
    fn write(writer: &mut Writer, value: &Option<T>) {
        writer.option(value.as_ref(), C::write);
    }

    fn read(reader: &mut Reader) -> Result<Option<T>> {
        reader.option(C::read)
    }
}

impl<T, C: Codec<T>> Codec<Vec<T>> for Vec<C> {
    fn write(writer: &mut Writer, values: &Vec<T>) {
        writer.list(values, C::write);
    }

    fn read(reader: &mut Reader) -> Result<Vec<T>> {
        reader.list(C::read)
    }
}

impl<T, C: Codec<T>> Codec<Box<T>> for Box<C> {
    fn write(writer: &mut Writer, value: &Box<T>) {
        C::write(writer, value);
    }

    fn read(reader: &mut Reader) -> Result<Box<T>> {
        C::read(reader).map(Box::new)
    }
}

impl<T, C: Codec<T>> Codec<Arc<T>> for Arc<C> {
    fn write(writer: &mut Writer, value: &Arc<T>) {
        C::write(writer, value);
    }

    fn read(reader: &mut Reader) -> Result<Arc<T>> {
        C::read(reader).map(Arc::new)
    }
}

impl<T, U, C: Codec<T>, D: Codec<U>> Codec<(T, U)> for (C, D) {
    fn write(writer: &mut Writer, pair: &(T, U)) {
        C::write(writer, &pair.0);
        D::write(writer, &pair.1);
    }

    fn read(reader: &mut Reader) -> Result<(T, U)> {
        Ok((C::read(reader)?, D::read(reader)?))
    }
}

/// A field that is not written. It is read as its default.
pub(crate) struct Omitted;

impl<T: Default> Codec<T> for Omitted {
    fn write(_: &mut Writer, _: &T) {}

    fn read(_: &mut Reader) -> Result<T> {
        Ok(T::default())
    }
}

/// An option without a presence flag, for a row that is chosen only if the value exists.
pub(crate) struct Present<C>(PhantomData<C>);

impl<T, C: Codec<T>> Codec<Option<T>> for Present<C> {
    fn write(writer: &mut Writer, value: &Option<T>) {
        C::write(writer, value.as_ref().expect("values without this field have another id"));
    }

    fn read(reader: &mut Reader) -> Result<Option<T>> {
        C::read(reader).map(Some)
    }
}

/// Two small fields that `C` encodes as a pair.
pub(crate) struct Copied<C>(PhantomData<C>);

impl<A: Copy, B: Copy, C: Codec<(A, B)>> JointCodec<A, B> for Copied<C> {
    fn write_both(writer: &mut Writer, first: &A, second: &B) {
        C::write(writer, &(*first, *second));
    }

    fn read_both(reader: &mut Reader) -> Result<(A, B)> {
        C::read(reader)
    }
}

/// An enum in a place where one of its ids counts as unknown.
pub(crate) struct Except<C, const ID: u8>(PhantomData<C>);

impl<T, C: Codec<T>, const ID: u8> Codec<T> for Except<C, ID> {
    fn write(writer: &mut Writer, value: &T) {
        C::write(writer, value);
    }

    fn read(reader: &mut Reader) -> Result<T> {
        // No example can have this id here.
        #[cfg(test)]
        crate::codec::pinned::note_row(std::any::type_name::<C>(), &[], ID);
        if reader.peek()? == ID { Err(reader.unknown(ID)) } else { C::read(reader) }
    }
}
