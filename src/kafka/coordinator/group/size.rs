//! Estimates of how large a response that describes or lists groups or offsets will be, made before
//! the response is built.

/// The estimated size of a response that describes or lists something.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// The number of array entries.
    pub rows: usize,
    /// The bytes of names, and of data that clients have stored.
    pub bytes: usize,
}

impl std::iter::Sum for Size {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(Self::default(), |sum, size| Self {
            rows: sum.rows + size.rows,
            bytes: sum.bytes + size.bytes,
        })
    }
}
