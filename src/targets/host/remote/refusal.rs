//! Why a host's agent did not begin, by the last words of what should have started it.

use crate::host::process::command::last_line;
use quorate_domain::rules::action::{ErrorKind, Failure};

/// How ssh begins to say that it cannot read a key.
const UNREADABLE: &str = "load key";

/// What ssh, sudo, a shell or a network say, what that means for us, and what to do about it.
const KNOWN: &[(&str, ErrorKind, &str)] = &[
    (
        UNREADABLE,
        ErrorKind::Denied,
        "the user that quorate runs as cannot read its own key: let it own that file, with mode 0600",
    ),
    (
        "banner exchange",
        ErrorKind::Timeout,
        "the machine takes connections and its sshd says nothing: it hangs, or is overloaded. Behind a jump host it may be off, too",
    ),
    (
        "host key verification failed",
        ErrorKind::Denied,
        "its host key is not the one in the known_hosts file: find out why, and write the new one there only if the machine is yours",
    ),
    (
        "unable to execute",
        ErrorKind::Denied,
        "the agent lies where nothing may be run (noexec?): install quorate there",
    ),
    (
        "permission denied",
        ErrorKind::Denied,
        "let quorate's key log in there (authorized_keys of that user)",
    ),
    (
        "a password is required",
        ErrorKind::Denied,
        "allow `quorate agent` in sudoers without a password (NOPASSWD)",
    ),
    ("not in the sudoers", ErrorKind::Denied, "allow `quorate agent` in sudoers"),
    ("command not found", ErrorKind::Tool, "install quorate there, or name its path"),
    ("no such file", ErrorKind::Tool, "install quorate there, or name its path"),
    ("unrecognized subcommand", ErrorKind::Tool, "install this version of quorate there"),
    (
        "glibc_",
        ErrorKind::Tool,
        "the C library there is older than this program needs: have the server run the static build that deploy/package makes, or install quorate there",
    ),
    (
        "exec format error",
        ErrorKind::Tool,
        "it is for another kind of machine: install quorate there",
    ),
    ("connection refused", ErrorKind::Unavailable, "start sshd there"),
    ("no route to host", ErrorKind::Timeout, "the machine or its network is down"),
    ("timed out", ErrorKind::Timeout, "the machine or its network is down"),
    ("could not resolve", ErrorKind::Timeout, "mend the name, or write an address"),
];

/// The failure of a command that should have led to an agent, and ended or said something else.
pub(super) fn of(program: &str, code: Option<i32>, errors: &str) -> Failure {
    // a login without the key fails afterwards, which sounds as if the host had refused it
    let unreadable = errors.lines().find(|line| line.to_lowercase().starts_with(UNREADABLE));
    let said = unreadable.map(|line| line.trim().to_owned()).or_else(|| last_line(errors));
    let lower = said.as_deref().unwrap_or_default().to_lowercase();
    let known = KNOWN.iter().find(|(words, ..)| lower.contains(words));
    let kind = known.map_or(ErrorKind::Unavailable, |(_, kind, _)| *kind);
    let said = said.unwrap_or_else(|| match code {
        Some(code) => format!("{program} ended with {code} and said nothing"),
        None => format!("{program} was ended"),
    });
    let todo = known.map(|(.., todo)| format!(": {todo}")).unwrap_or_default();
    Failure::new(kind, format!("{said}{todo}"))
}

/// Whether sshd let nobody in, as while its machine boots: then nothing is known of the program there.
pub(super) fn is_before_login(failure: &Failure) -> bool {
    let said = failure.message.to_lowercase();
    let words = ["ssh: connect to host", "connection closed by", "connection reset by"];
    words.iter().any(|words| said.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_ssh_says_becomes_what_to_do() {
        let check = |errors: &str, kind: ErrorKind, told: &str| {
            let failure = of("/usr/bin/ssh", Some(255), errors);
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
            "sshd says nothing",
        );
        check(
            "Load key \"/etc/quorate/id\": Permission denied\r\nquorate@h: Permission denied (publickey).",
            ErrorKind::Denied,
            "0600",
        );
        check("", ErrorKind::Unavailable, "ended with 255 and said nothing");
    }
}
