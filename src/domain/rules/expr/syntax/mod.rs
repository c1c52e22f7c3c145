//! Turns source text into a syntax tree.

pub(super) mod ast;
pub(super) mod lex;
pub(super) mod parse;
