//! The history checker of `purlin torture`, against examples and a second implementation.

mod histories;
mod notation;
mod random;
mod reference;
