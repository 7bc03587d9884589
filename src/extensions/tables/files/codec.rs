//! How the pages of a Parquet file are compressed.

use parquet::basic::{Compression, GzipLevel, ZstdLevel};

/// A codec with its level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Codec(pub(super) Compression);

impl Default for Codec {
    fn default() -> Self {
        Self(Compression::ZSTD(ZstdLevel::default()))
    }
}

impl Codec {
    /// Parses a codec's name, as Iceberg's properties spell it. An error is a phrase such as "must
    /// be ...", before which the caller puts the property's name.
    pub(crate) fn named(name: &str) -> Result<Self, &'static str> {
        Ok(Self(match name.trim().to_lowercase().as_str() {
            "zstd" => return Ok(Self::default()),
            "snappy" => Compression::SNAPPY,
            "gzip" => Compression::GZIP(GzipLevel::default()),
            // Parquet has deprecated its other form of LZ4, which readers frame in different ways.
            "lz4" | "lz4_raw" => Compression::LZ4_RAW,
            "uncompressed" | "none" => Compression::UNCOMPRESSED,
            _ => return Err("must be zstd, snappy, gzip, lz4 or uncompressed"),
        }))
    }

    /// Sets the compression level. A codec without levels ignores it, as in Iceberg for Java.
    pub(crate) fn at_level(self, level: &str) -> Result<Self, &'static str> {
        let level = level.trim();
        let compression = match self.0 {
            Compression::ZSTD(_) => {
                let level = level.parse().ok().and_then(|level| ZstdLevel::try_new(level).ok());
                Compression::ZSTD(level.ok_or("must be from 1 to 22 for zstd")?)
            }
            Compression::GZIP(_) => {
                let level = level.parse().ok().and_then(|level| GzipLevel::try_new(level).ok());
                Compression::GZIP(level.ok_or("must be from 0 to 9 for gzip")?)
            }
            other => other,
        };
        Ok(Self(compression))
    }
}
