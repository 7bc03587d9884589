//! The schema registry on real nodes.
