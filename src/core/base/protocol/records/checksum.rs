//! Computes a record batch's CRC-32C, with whichever of two libraries is faster for its size.

/// The size from which `crc-fast` is used. It takes 20% more time than `crc32c` at 1 KiB, and 40%
/// less time from 8 KiB on.
const LARGE_BYTES: usize = 2048;

/// The CRC-32C of `covered`, which is the part of a batch that its checksum protects.
pub(super) fn of(covered: &[u8]) -> u32 {
    if covered.len() < LARGE_BYTES {
        crc32c::crc32c(covered)
    } else {
        crc_fast::crc32_iscsi(covered)
    }
}

/// The CRC-32C of the concatenation of `parts`.
pub fn of_parts(parts: &[impl AsRef<[u8]>]) -> u32 {
    let parts = parts.iter().map(AsRef::as_ref);
    if parts.clone().all(|part| part.len() < LARGE_BYTES) {
        return parts.fold(0, crc32c::crc32c_append);
    }
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    parts.for_each(|part| digest.update(part));
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_libraries_agree_at_every_alignment() {
        let bytes: Vec<u8> = (0..=250).cycle().take(100_000).collect();
        for start in 0..64 {
            for length in (LARGE_BYTES - 1..LARGE_BYTES + 512).chain([99_000]) {
                let covered = &bytes[start..start + length];
                assert_eq!(of(covered), crc32c::crc32c(covered), "{length} bytes at {start}");
                let (first, rest) = covered.split_at(start);
                assert_eq!(of_parts(&[first, &[], rest]), of(covered));
            }
        }
    }
}
