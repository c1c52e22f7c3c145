//! Stores backups in an S3-compatible bucket, as `<prefix>/<cluster>/<run>.db` with a manifest `<run>.json`. An
//! encrypted backup is `<run>.db.zst.age`.
//!
//! Only the server talks to the bucket. Data passes through it in chunks, so hosts need neither credentials nor a
//! route to the bucket. The manifest is written last, and an object without one is never restored.

mod client;
pub(crate) mod download;
mod encryption;
mod errors;
mod listing;
pub(crate) mod preflight;
mod retention;
pub(crate) mod upload;

pub(crate) use self::{
    client::folder_url,
    listing::{all_backups, recent_backups},
};
