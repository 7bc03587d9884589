//! The schema registry's subjects, versions and ids.
