//! The cryptography under TLS.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// ring, the only provider in the build.
#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Makes [`provider`] the default of the process, which reqwest and kube use. A second call does nothing.
pub fn install_provider() {
    drop(Arc::unwrap_or_clone(provider()).install_default());
}
