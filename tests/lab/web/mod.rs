//! The web UI in real Chromium. Each test starts the components and runs a script from `tests/browser`.

mod browser;
mod editor;
mod history;
mod openapi;
mod pages;
mod sso;
