//! Extracts secrets from the contents of a file. Errors never include those contents.

/// How a file holds its secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretFormat {
    /// A list of [`tokens`]. The last one is current, because a rotation appends the new token. A line that begins with
    /// `#` is taken only if there is no other.
    Tokens,
    /// The whole file without its final line breaks. Spaces and `#` are part of a password, and it may be empty.
    Password,
}

/// Why a file holds no usable secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSecret {
    /// The file has another encoding, or is binary.
    #[error("the file is not UTF-8; save it in that encoding")]
    NotUtf8,
    /// The file has only blank lines and comments.
    #[error("the file is empty")]
    Empty,
}

impl SecretFormat {
    /// The secret to send.
    pub fn parse(self, contents: &[u8]) -> Result<&str, InvalidSecret> {
        match self {
            Self::Tokens => {
                let all = tokens(contents)?;
                let current = all.iter().rfind(|token| !token.starts_with('#')).or(all.last());
                current.copied().ok_or(InvalidSecret::Empty)
            }
            Self::Password => Ok(decode(contents)?.trim_end_matches(['\r', '\n'])),
        }
    }
}

/// The trimmed lines that are neither blank nor comments. A comment needs whitespace after its `#`, because a token may
/// begin with `#`.
pub fn tokens(contents: &[u8]) -> Result<Vec<&str>, InvalidSecret> {
    let is_token = |line: &&str| !matches!(line.split_whitespace().next(), None | Some("#"));
    Ok(decode(contents)?.lines().map(str::trim).filter(is_token).collect())
}

/// The text without the byte order mark that some editors add.
fn decode(contents: &[u8]) -> Result<&str, InvalidSecret> {
    let text = str::from_utf8(contents).map_err(|_| InvalidSecret::NotUtf8)?;
    Ok(text.trim_start_matches('\u{feff}'))
}

#[cfg(test)]
mod tests {
    use super::{InvalidSecret, SecretFormat, tokens};

    #[test]
    fn last_token_is_current() {
        for (text, current) in [
            (" a \r\n\r\n", Ok("a")),
            ("\u{feff}a", Ok("a")),
            ("# A comment.\nold\nnew\n#older\n", Ok("new")),
            ("#a\n", Ok("#a")),
            ("# revoked\n\n", Err(InvalidSecret::Empty)),
        ] {
            assert_eq!(SecretFormat::Tokens.parse(text.as_bytes()), current, "{text:?}");
        }
        assert_eq!(tokens(b"# A comment.\nold\n#new\n"), Ok(vec!["old", "#new"]));
    }

    #[test]
    fn password_loses_only_final_line_breaks() {
        for (text, password) in [("# a \r\n\n", "# a "), ("\u{feff}Zürich\n", "Zürich"), ("\n", "")]
        {
            assert_eq!(SecretFormat::Password.parse(text.as_bytes()), Ok(password), "{text:?}");
        }
    }

    #[test]
    fn other_encodings_are_refused() {
        for format in [SecretFormat::Tokens, SecretFormat::Password] {
            for contents in [&b"Z\xfcrich"[..], b"\xff\xfea\0"] {
                assert_eq!(format.parse(contents), Err(InvalidSecret::NotUtf8));
            }
        }
    }
}
