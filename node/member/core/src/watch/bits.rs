//! Numbers as URL-safe text, with six bits in each character. Small numbers take few bits (exponential Golomb code).

/// The alphabet of base64url.
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Appends numbers to a text.
#[derive(Debug, Default)]
pub(super) struct BitWriter {
    pub(super) text: Vec<u8>,
    /// The lowest `count` bits are not in the text yet.
    pending: u128,
    count: u32,
}

impl BitWriter {
    /// Creates a writer with room for a usual id.
    pub(super) fn new() -> Self {
        Self { text: Vec::with_capacity(160), ..Self::default() }
    }

    /// Writes a number below 2^`width`, highest bit first. `width` is at most 64.
    pub(super) fn fixed(&mut self, number: u64, width: u32) {
        self.pending = self.pending << width | u128::from(number);
        self.count += width;
        while self.count >= 6 {
            self.count -= 6;
            self.text.push(DIGITS[(self.pending >> self.count) as usize % 64]);
        }
    }

    /// Writes a number below `u64::MAX`: `number + 1`, after one zero for each of its bits except the first.
    pub(super) fn small(&mut self, number: u64) {
        let zeros = (number + 1).ilog2();
        self.fixed(0, zeros);
        self.fixed(number + 1, zeros + 1);
    }

    /// Writes the difference between two numbers below 2^62.
    pub(super) fn difference(&mut self, from: u64, to: u64) {
        self.small(if to > from { 2 * (to - from) - 1 } else { 2 * (from - to) });
    }

    /// Fills the last character with zeros.
    pub(super) fn align(&mut self) {
        self.fixed(0, (6 - self.count) % 6);
    }
}

/// Reads what a [`BitWriter`] wrote. Each method returns `None` for a text that is too short or invalid.
#[derive(Debug)]
pub(super) struct BitReader<'a> {
    text: &'a [u8],
    pending: u128,
    count: u32,
}

impl<'a> BitReader<'a> {
    pub(super) fn new(text: &'a [u8]) -> Self {
        Self { text, pending: 0, count: 0 }
    }

    pub(super) fn fixed(&mut self, width: u32) -> Option<u64> {
        while self.count < width {
            let digit = self.text.split_off_first()?;
            self.pending = self.pending << 6 | DIGITS.iter().position(|known| known == digit)? as u128;
            self.count += 6;
        }
        self.count -= width;
        u64::try_from(self.pending >> self.count & ((1 << width) - 1)).ok()
    }

    pub(super) fn small(&mut self) -> Option<u64> {
        for zeros in 0..64 {
            if self.fixed(1)? == 1 {
                return Some((1 << zeros | self.fixed(zeros)?) - 1);
            }
        }
        None
    }

    pub(super) fn difference(&mut self) -> Option<i64> {
        let number = self.small()?;
        let size = i64::try_from(number.div_ceil(2)).ok()?;
        Some(if number % 2 == 1 { size } else { -size })
    }
}
