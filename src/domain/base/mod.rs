//! Basic types used by all modules: names, IDs, time and specialised maps.

pub mod attribution;
pub mod id;
pub mod ids;
mod kinds;
pub mod secret;
pub mod shared;
pub mod small;
pub mod text;
pub mod time;
pub mod tls;
pub mod x509;

pub(crate) use self::kinds::kinds;
