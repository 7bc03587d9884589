//! Share groups: membership, offsets and administration.
