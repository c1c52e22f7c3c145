//! The wire protocol between server and agent: length-prefixed JSON messages.
//!
//! A login shell may print text before the agent starts. The agent therefore begins with [`MAGIC`], and the server
//! skips everything before it.

use std::{collections::BTreeSet, io, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value as Json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::briefing::AgentClusterConfig;
use quorate_domain::{
    base::{text, time::Time},
    rules::action::Failure,
};

/// The version of these messages, including `AgentClusterConfig`. Server and agent must agree on it.
pub(crate) const PROTOCOL_VERSION: u32 = 2;
/// The first bytes that an agent prints. Do not change them, not even the `2` when `PROTOCOL_VERSION` changes: a server
/// must find the greeting of any agent to report that agent's version.
pub const MAGIC: &[u8] = b"\nquorate agent 2\n";
/// The most bytes that may precede `MAGIC`.
const PREAMBLE_BYTES_MAX: usize = 64 * 1024;
/// The size of a message's length prefix in bytes.
const LENGTH_PREFIX_BYTES: usize = size_of::<u32>();
/// The maximum message size. The largest response, a probe of a member's data, is a few kilobytes.
const FRAME_MAX: u32 = 8 << 20;
/// The interval between heartbeats in each direction.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// The time without a message after which the other side counts as gone. A network partition produces no error.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(12);
/// The login timeout. sshd and sudo may each wait for an unreachable DNS server. Callers still wait no longer than
/// their own timeout.
pub const LOGIN: Duration = Duration::from_secs(45);

/// A message from the server to the agent.
#[derive(Debug, Serialize, Deserialize)]
pub enum MessageToAgent {
    /// The configuration to use for later requests about the cluster of this name.
    Briefing(Box<AgentClusterConfig>),
    /// A request to answer.
    Ask(AgentRequestFrame),
    /// Cancels the request with this ID, and stops whatever it started.
    Cancel(u64),
    /// A heartbeat.
    Beat,
}

/// A request to read or change something on the host.
#[derive(Debug, Serialize, Deserialize)]
pub struct AgentRequestFrame {
    /// The request ID, which the response repeats.
    pub id: u64,
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the request type.
    pub question: String,
    /// The request's parameters.
    pub with: Json,
    /// The request's timeout.
    pub limit: Duration,
}

/// A message from the agent to the server.
#[derive(Debug, Serialize, Deserialize)]
pub enum MessageFromAgent {
    /// The agent's first message.
    Hello(Hello),
    /// The result of the request with this ID.
    Answer(u64, Result<Json, Failure>),
    /// The ID of a long-running request, and the bytes that it has read so far.
    Progress(u64, u64),
    /// A heartbeat.
    Beat,
}

/// The agent's greeting, which identifies its version and its host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The agent's quorate version.
    pub version: String,
    /// `/etc/machine-id`: hosts that were made from one image may share it.
    pub machine: String,
    /// The kernel's boot ID, which changes at each boot.
    pub boot: String,
    /// The host's IP addresses.
    #[serde(default)]
    pub addresses: Vec<std::net::IpAddr>,
    /// The host's clock.
    pub now: Time,
    /// The agent's protocol version, or 0 if it states none.
    #[serde(default)]
    pub protocol: u32,
    /// The requests, actions and arguments that the agent supports.
    #[serde(default)]
    pub features: BTreeSet<String>,
}

/// Writes one message.
pub async fn write(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    // Write the frame at once, because ssh sends a packet for each write.
    let mut frame = vec![0; LENGTH_PREFIX_BYTES];
    serde_json::to_writer(&mut frame, message)?;
    let body = frame.len() - LENGTH_PREFIX_BYTES;
    let length = u32::try_from(body).ok().filter(|length| *length <= FRAME_MAX);
    frame[..LENGTH_PREFIX_BYTES]
        .copy_from_slice(&length.ok_or_else(|| oversized_message_error(body))?.to_be_bytes());
    to.write_all(&frame).await?;
    to.flush().await
}

/// Reads one message; `None` where the other side has ended.
pub async fn read<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<T>> {
    let mut length = [0; LENGTH_PREFIX_BYTES];
    match from.read_exact(&mut length).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let length = u32::from_be_bytes(length);
    if length > FRAME_MAX {
        return Err(oversized_message_error(length as usize));
    }
    let mut body = vec![0; length as usize];
    from.read_exact(&mut body).await?;
    Ok(Some(serde_json::from_slice(&body)?))
}

fn oversized_message_error(length: usize) -> io::Error {
    let (size, limit) = (text::bytes(length as u64), text::bytes(FRAME_MAX.into()));
    let message = format!("a message of {size} exceeds the limit of {limit}");
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Reads up to the end of [`MAGIC`], and returns whether it was found.
pub async fn read_until_magic(from: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
    // The leading line break may be missing if nothing was printed before it.
    let mut seen = vec![b'\n'];
    while !seen.ends_with(MAGIC) {
        match from.read_u8().await {
            Ok(byte) if seen.len() < PREAMBLE_BYTES_MAX => seen.push(byte),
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
    async fn messages_round_trip_after_shell_output() {
        let mut wire = b"Welcome to db1!\nquorate agent is here".to_vec();
        wire.extend_from_slice(MAGIC);
        write(&mut wire, &MessageFromAgent::Answer(7, Ok("a\nb".into()))).await.unwrap();
        write(&mut wire, &MessageFromAgent::Beat).await.unwrap();
        let mut from = &wire[..];
        assert!(read_until_magic(&mut from).await.unwrap());
        let first: Option<MessageFromAgent> = read(&mut from).await.unwrap();
        assert!(
            matches!(first, Some(MessageFromAgent::Answer(7, Ok(Json::String(text)))) if text == "a\nb")
        );
        assert!(matches!(read(&mut from).await.unwrap(), Some(MessageFromAgent::Beat)));
        assert!(read::<MessageFromAgent>(&mut from).await.unwrap().is_none());
        assert!(!read_until_magic(&mut &b"bash: quorate: command not found\n"[..]).await.unwrap());
    }

    #[tokio::test]
    async fn oversized_messages_are_rejected() {
        let long = "x".repeat(FRAME_MAX as usize);
        assert!(write(&mut Vec::new(), &long).await.is_err());
        let length = (FRAME_MAX + 1).to_be_bytes();
        assert!(read::<MessageFromAgent>(&mut &length[..]).await.is_err());
    }
}
