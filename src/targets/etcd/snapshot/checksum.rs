//! The SHA-256 that ends a snapshot.

use ring::digest::{Context, Digest, SHA256};

/// The length of that checksum.
pub(crate) const CHECKSUM_BYTES: usize = 32;

/// Hashes a stream that ends with the SHA-256 of everything before it.
pub(crate) struct StreamChecksum {
    /// The hash of all bytes before `tail`.
    body: Context,
    /// The last bytes received, which are the checksum if the stream ends here.
    tail: Vec<u8>,
}

impl StreamChecksum {
    pub(crate) fn new() -> Self {
        Self { body: Context::new(&SHA256), tail: Vec::new() }
    }

    pub(crate) fn update(&mut self, chunk: &[u8]) {
        self.tail.extend_from_slice(chunk);
        let settled = self.tail.len().saturating_sub(CHECKSUM_BYTES);
        self.body.update(&self.tail[..settled]);
        self.tail.drain(..settled);
    }

    /// The checksum that would end the stream here.
    pub(crate) fn trailer(&self) -> Digest {
        let mut all = self.body.clone();
        all.update(&self.tail);
        all.finish()
    }

    /// The SHA-256 of the whole stream in hex, or `None` if the stream does not match its checksum.
    pub(crate) fn verify(self) -> Option<String> {
        let mut whole = self.body.clone();
        whole.update(&self.tail);
        (self.body.finish().as_ref() == self.tail.as_slice()).then(|| hex::encode(whole.finish()))
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    fn verify_in_chunks(stream: &[u8], size: usize) -> Option<String> {
        let mut checksum = StreamChecksum::new();
        for chunk in stream.chunks(size) {
            checksum.update(chunk);
        }
        checksum.verify()
    }

    #[test]
    fn stream_checksum_detects_damage() {
        let mut stream = vec![7_u8; 200];
        let trailer = Sha256::digest(&stream);
        stream.extend_from_slice(&trailer);
        let whole = hex::encode(Sha256::digest(&stream));
        for size in [1, 31, 32, 200, 1000] {
            assert_eq!(verify_in_chunks(&stream, size).as_ref(), Some(&whole), "{size}");
        }
        for length in [0, 31, 200, 231] {
            assert_eq!(verify_in_chunks(&stream[..length], 64), None, "cut to {length}");
        }
        stream[100] ^= 1;
        assert_eq!(verify_in_chunks(&stream, 64), None);
    }
}
