//! Behaviour of the real components that quorate and the other tests rely on.

mod machines;
mod servers;
