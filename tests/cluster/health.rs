//! Health reports agree with what clients see.
