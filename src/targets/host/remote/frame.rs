//! What quorate and its agent say to each other: JSON, each message with its length before it.
//!
//! A login shell may print something before the agent does. So the agent's first words are [`MAGIC`], and
//! what comes before them is skipped.

use std::{collections::BTreeSet, io, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value as Json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::briefing::Briefing;
use quorate_domain::{
    base::{text, time::Time},
    rules::action::Failure,
};

/// The version of these messages and of the briefing. Server and agent must agree on it.
pub(crate) const PROTOCOL: u32 = 2;
/// How the agent begins. It never changes, so that a server can report any agent's version.
pub const MAGIC: &[u8] = b"\nquorate agent 2\n";
/// How much may come before it.
const BEFORE_MAX: usize = 64 * 1024;
/// Bytes of the length before a message.
const LENGTH: usize = size_of::<u32>();
/// The longest message: the largest answer is a look at a member's data, of some kilobytes.
const FRAME_MAX: u32 = 8 << 20;
/// How often each side gives a sign of life.
pub const BEAT: Duration = Duration::from_secs(3);
/// After how long without any the other side counts as gone. A network that is cut tells nobody.
pub const SILENCE: Duration = Duration::from_secs(12);
/// How long a login may take: sshd and sudo each wait for a name server that is away. Nobody who asks waits for it
/// beyond his own limit.
pub const LOGIN: Duration = Duration::from_secs(45);

/// To the agent.
#[derive(Debug, Serialize, Deserialize)]
pub enum Told {
    /// What the next questions about a cluster of this name are about.
    Briefing(Box<Briefing>),
    /// Answer this.
    Ask(Ask),
    /// Nobody waits for this answer any more: end what it started.
    Cancel(u64),
    /// A sign of life.
    Beat,
}

/// A question, or something to do.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ask {
    /// The answer carries the same.
    pub id: u64,
    /// The name of the cluster.
    pub cluster: String,
    /// Which of the questions that there are.
    pub question: String,
    /// Its own fields.
    pub with: Json,
    /// How long it may take.
    pub limit: Duration,
}

/// From the agent.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    /// Its first message.
    Hello(Hello),
    /// An answer.
    Answer(u64, Result<Json, Failure>),
    /// How many bytes were read so far for a question that takes long.
    Progress(u64, u64),
    /// A sign of life.
    Beat,
}

/// Who the agent is, and where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The version of its program.
    pub version: String,
    /// `/etc/machine-id`: hosts that were made from one image may share it.
    pub machine: String,
    /// Another one after each boot.
    pub boot: String,
    /// The host's IP addresses.
    #[serde(default)]
    pub addresses: Vec<std::net::IpAddr>,
    /// The host's clock.
    pub now: Time,
    /// Its protocol version.
    #[serde(default = "first_protocol")]
    pub protocol: u32,
    /// The requests, actions and arguments that it supports.
    #[serde(default = "super::features::baseline")]
    pub features: BTreeSet<String>,
}

/// The protocol of version 0.1.0, whose agent does not state one.
fn first_protocol() -> u32 {
    2
}

/// Writes one message.
pub async fn write(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    // in one piece: ssh makes a packet of each
    let mut frame = vec![0; LENGTH];
    serde_json::to_writer(&mut frame, message)?;
    let body = frame.len() - LENGTH;
    let length = u32::try_from(body).ok().filter(|length| *length <= FRAME_MAX);
    frame[..LENGTH].copy_from_slice(&length.ok_or_else(|| too_long(body))?.to_be_bytes());
    to.write_all(&frame).await?;
    to.flush().await
}

/// Reads one message; `None` where the other side has ended.
pub async fn read<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<T>> {
    let mut length = [0; LENGTH];
    match from.read_exact(&mut length).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let length = u32::from_be_bytes(length);
    if length > FRAME_MAX {
        return Err(too_long(length as usize));
    }
    let mut body = vec![0; length as usize];
    from.read_exact(&mut body).await?;
    Ok(Some(serde_json::from_slice(&body)?))
}

fn too_long(length: usize) -> io::Error {
    let (size, limit) = (text::bytes(length as u64), text::bytes(FRAME_MAX.into()));
    let message = format!("a message of {size} exceeds the limit of {limit}");
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Reads up to the end of [`MAGIC`]; whether it came.
pub async fn begins(from: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
    // the line break that it begins with may be missing where nothing was printed before
    let mut seen = vec![b'\n'];
    while !seen.ends_with(MAGIC) {
        match from.read_u8().await {
            Ok(byte) if seen.len() < BEFORE_MAX => seen.push(byte),
            Ok(_) => return Ok(false),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_message_comes_through_as_it_was_after_whatever_a_shell_printed() {
        let mut wire = b"Welcome to db1!\nquorate agent is here".to_vec();
        wire.extend_from_slice(MAGIC);
        write(&mut wire, &Reply::Answer(7, Ok("a\nb".into()))).await.unwrap();
        write(&mut wire, &Reply::Beat).await.unwrap();
        let mut from = &wire[..];
        assert!(begins(&mut from).await.unwrap());
        let first: Option<Reply> = read(&mut from).await.unwrap();
        assert!(matches!(first, Some(Reply::Answer(7, Ok(Json::String(text)))) if text == "a\nb"));
        assert!(matches!(read(&mut from).await.unwrap(), Some(Reply::Beat)));
        assert!(read::<Reply>(&mut from).await.unwrap().is_none());
        assert!(!begins(&mut &b"bash: quorate: command not found\n"[..]).await.unwrap());
    }

    #[tokio::test]
    async fn a_message_is_bounded_at_both_ends() {
        let long = "x".repeat(FRAME_MAX as usize);
        assert!(write(&mut Vec::new(), &long).await.is_err());
        let length = (FRAME_MAX + 1).to_be_bytes();
        assert!(read::<Reply>(&mut &length[..]).await.is_err());
    }
}
