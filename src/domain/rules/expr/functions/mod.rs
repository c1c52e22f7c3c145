//! The operators, functions and methods.

pub(super) mod numbers;
pub(super) mod ops;
pub(super) mod quantity;
pub(super) mod strings;
