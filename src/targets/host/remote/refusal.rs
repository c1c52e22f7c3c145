//! Explains why a host's agent did not start, from the stderr of the transport command.

use crate::host::process::command::last_line;
use quorate_domain::rules::action::{ErrorKind, Failure};

/// The start of ssh's message for an unreadable key.
const UNREADABLE_KEY_MESSAGE: &str = "load key";

/// Known error messages from ssh, sudo, shells and the network, each with its error kind and remedy.
const KNOWN_TRANSPORT_ERRORS: &[(&str, ErrorKind, &str)] = &[
    (
        UNREADABLE_KEY_MESSAGE,
        ErrorKind::Denied,
        "quorate cannot read its SSH key. Make quorate's user the owner of that file, with mode 0600",
    ),
    (
        "banner exchange",
        ErrorKind::Timeout,
        "the host accepts connections but sshd does not respond. The host may be hung or overloaded or, if it is \
         behind a jump host, powered off",
    ),
    (
        "host key verification failed",
        ErrorKind::Denied,
        "the host key does not match the known_hosts file. Find out why, and update the file only after you have \
         verified the host's identity",
    ),
    (
        "unable to execute",
        ErrorKind::Denied,
        "the agent cannot be executed from its directory, which may be mounted noexec. Install quorate on the host",
    ),
    (
        "permission denied",
        ErrorKind::Denied,
        "add quorate's public key to the SSH user's authorized_keys on the host",
    ),
    (
        "a password is required",
        ErrorKind::Denied,
        "allow `quorate agent` in sudoers without a password (NOPASSWD)",
    ),
    ("not in the sudoers", ErrorKind::Denied, "allow `quorate agent` in sudoers"),
    (
        "command not found",
        ErrorKind::Tool,
        "install quorate on the host, or set its path in the inventory",
    ),
    (
        "no such file",
        ErrorKind::Tool,
        "install quorate on the host, or set its path in the inventory",
    ),
    ("unrecognized subcommand", ErrorKind::Tool, "install this version of quorate on the host"),
    (
        "glibc_",
        ErrorKind::Tool,
        "the host's C library is too old for this binary. Run the static build from deploy/package on the server, or \
         install quorate on the host",
    ),
    (
        "exec format error",
        ErrorKind::Tool,
        "the binary was built for a different architecture. Install quorate on the host",
    ),
    ("connection refused", ErrorKind::Unavailable, "start sshd on the host"),
    ("no route to host", ErrorKind::Timeout, "the machine or its network is down"),
    ("timed out", ErrorKind::Timeout, "the machine or its network is down"),
    ("could not resolve", ErrorKind::Timeout, "correct the host name, or use an IP address"),
];

/// The failure for a transport command that exited, or printed something other than an agent's greeting.
pub(super) fn transport_failure(program: &str, code: Option<i32>, errors: &str) -> Failure {
    // If ssh could not read its private key, report that line. The login failure that follows would wrongly suggest
    // that the host refused the key.
    let unreadable =
        errors.lines().find(|line| line.to_lowercase().starts_with(UNREADABLE_KEY_MESSAGE));
    let said = unreadable.map(|line| line.trim().to_owned()).or_else(|| last_line(errors));
    let lower = said.as_deref().unwrap_or_default().to_lowercase();
    let known = KNOWN_TRANSPORT_ERRORS.iter().find(|(words, ..)| lower.contains(words));
    let kind = known.map_or(ErrorKind::Unavailable, |(_, kind, _)| *kind);
    let said = said.unwrap_or_else(|| match code {
        Some(code) => format!("{program} exited with code {code} and no error message"),
        None => format!("{program} was terminated"),
    });
    let todo = known.map_or_default(|(.., todo)| format!(": {todo}"));
    Failure::new(kind, format!("{}{todo}", said.trim_end_matches('.')))
}

/// Whether the failure came before the login, as while a host boots. It then says nothing about the agent's presence.
pub(super) fn is_before_login(failure: &Failure) -> bool {
    let said = failure.message.to_lowercase();
    let words = ["ssh: connect to host", "connection closed by", "connection reset by"];
    words.iter().any(|words| said.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_errors_map_to_remedies() {
        let check = |errors: &str, kind: ErrorKind, told: &str| {
            let failure = transport_failure("/usr/bin/ssh", Some(255), errors);
            assert_eq!(failure.kind, kind, "{errors}");
            assert!(failure.message.contains(told), "{failure}");
        };
        check("@@@@\nHost key verification failed.\r\n", ErrorKind::Denied, "known_hosts");
        check("quorate@10.0.0.1: Permission denied (publickey).", ErrorKind::Denied, "authorized");
        check("ssh: connect to host h port 22: Connection timed out", ErrorKind::Timeout, "down");
        check("bash: line 1: quorate: command not found", ErrorKind::Tool, "install");
        check("sudo: a password is required", ErrorKind::Denied, "NOPASSWD");
        check(
            "Connection timed out during banner exchange",
            ErrorKind::Timeout,
            "sshd does not respond",
        );
        check(
            "Load key \"/etc/quorate/id\": Permission denied\r\nquorate@h: Permission denied (publickey).",
            ErrorKind::Denied,
            "0600",
        );
        check("", ErrorKind::Unavailable, "exited with code 255 and no error message");
    }
}
