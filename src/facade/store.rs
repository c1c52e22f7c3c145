//! See [`quorate_store`].

pub use quorate_store::*;
